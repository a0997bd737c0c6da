"""Give jobs the unique keys of their arguments when they are redriven or edited."""

from collections.abc import Iterable, Sequence

from django_pgbroker.domain.limits.deduplication import JobKey
from django_pgbroker.registry import registry
from django_pgbroker.runtime.key_holders import compute_key, lock_and_find_holders
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_changes import lock_keys_of_job
from django_pgbroker.store.job_locks import LockedJob
from django_pgbroker.store.job_queries import split_jobs
from django_pgbroker.store.limits.deduplication import find_archived_arguments, release_key, take_keys


def find_key(job: LockedJob, arguments: str, version: int) -> JobKey:
    """Return the unique or debounce key that the job would have with these arguments, given as JSON text."""
    return compute_key(registry.get(job.job_type), job.tenant, arguments, version)


def is_unique(job: LockedJob) -> bool:
    """Return whether a job's type has the ``unique`` option."""
    declared = registry.find_deduplication(job.job_type)
    return declared is not None and declared.rule.wait is None


def _lock(gateway: CallerGateway, keys: Iterable[tuple[JobKey, str]]) -> dict[str, int]:
    """Lock the ``(key, tenant)`` pairs, and map each key that is taken to the ID of its job."""
    return {key: holder.job_id for key, holder in lock_and_find_holders(gateway, keys).items()}


class RedriveKeys:
    """Locks the unique keys of finished jobs. ``refused`` has a reason for each job whose key is held by another."""

    def __init__(self, gateway: CallerGateway, jobs: Sequence[LockedJob]) -> None:
        self.refused: dict[int, str] = {}
        self._gateway = gateway
        self._keys: dict[int, tuple[JobKey, int, str]] = {}
        if not (unique := [job for job in jobs if is_unique(job)]):
            return
        by_id = {job.id: job for job in unique}
        keys = {
            job_id: find_key(by_id[job_id], *payload)
            for ids in split_jobs(gateway, [*by_id])
            for job_id, payload in find_archived_arguments(gateway, ids).items()
        }
        holders = _lock(gateway, ((keys[job.id], job.tenant) for job in unique))
        # Of several jobs with one key, the newest has the newest arguments.
        for job in sorted(unique, key=lambda job: job.id, reverse=True):
            if (holder := holders.setdefault(keys[job.id].id, job.id)) == job.id:
                self._keys[job.id] = keys[job.id], job.id, job.tenant
            else:
                self.refused[job.id] = describe_held_key(holder)

    def take(self, ids: Iterable[int]) -> None:
        """Give the keys to the jobs that were redriven."""
        take_keys(self._gateway, [self._keys[job_id] for job_id in ids if job_id in self._keys])


def exchange_key(gateway: CallerGateway, job: LockedJob, old: tuple[str, int], new: tuple[str, int]) -> str | None:
    """Give an edited job the key of its new arguments, or return the reason why that is not possible.

    ``old`` and ``new`` are the arguments as JSON text, with their version. A dead letter only releases its old key, and
    takes the new key when it is redriven.
    """
    if registry.find_deduplication(job.job_type) is None:
        return None
    key = find_key(job, *new)
    is_same = key.id == find_key(job, *old).id
    if is_same and (job.state.is_finished or old[1] == new[1]):
        return None
    if (owned := lock_keys_of_job(gateway, job.id)) is None:
        return "another transaction is enqueueing a duplicate, try again"
    if not job.state.is_finished and (holder_id := _lock(gateway, [(key, job.tenant)]).get(key.id, job.id)) != job.id:
        return None if is_same else describe_held_key(holder_id)
    for key_id in owned:
        release_key(gateway, key_id, job.id)
    if not job.state.is_finished:
        take_keys(gateway, [(key, job.id, job.tenant)])
    return None


def describe_held_key(holder_id: int) -> str:
    """Return the reason for refusing an action because of a unique key."""
    return f"unique key is held by job {holder_id}"
