"""Give jobs the unique keys of their arguments when they are redriven or edited."""

from collections.abc import Iterable, Sequence

from django_pgbroker.domain.limits.deduplication import JobKey
from django_pgbroker.registry import registry
from django_pgbroker.runtime.payloads import load_key_arguments
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.held_jobs import HeldJob
from django_pgbroker.store.job_changes import lock_keys_of_job, release_keys
from django_pgbroker.store.limits.deduplication import find_archived_arguments, lock_keys, take_keys


def list_keys(job: HeldJob, arguments: str, version: int) -> list[JobKey]:
    """Return the key of a job with this JSON text, followed by the keys that older code would have given it."""
    known = registry.get(job.job_type)
    assert known.deduplication is not None
    forms = [load_key_arguments(known, arguments, version, job.tenant)]
    if version < known.version:
        forms.append(load_key_arguments(known, arguments))
    declared = [known.deduplication._replace(job_type=name) for name in known.names]
    return [each.key_of(job.tenant, form) for form in forms for each in declared]


def is_unique(job: HeldJob) -> bool:
    """Return whether a job's type has the ``unique`` option."""
    declared = registry.find_deduplication(job.job_type)
    return declared is not None and declared.rule.wait is None


def _lock(gateway: CallerGateway, keys: Iterable[JobKey]) -> dict[str, int]:
    """Lock keys, and return the job that holds each of those that are held."""
    return {key: holder.job_id for key, holder in lock_keys(gateway, {key.id for key in keys}).items()}


def _find_rival(holders: dict[str, int], keys: Iterable[JobKey], job_id: int) -> int | None:
    return next((holders[key.id] for key in keys if holders.get(key.id, job_id) != job_id), None)


def find_holder(gateway: CallerGateway, keys: Sequence[JobKey]) -> int | None:
    """Lock keys, and return a job that holds one of them."""
    return min(_lock(gateway, keys).values(), default=None) if keys else None


class RedriveKeys:
    """Locks the unique keys of finished jobs. ``refused`` has a reason for each job whose key is held by another."""

    def __init__(self, gateway: CallerGateway, jobs: Sequence[HeldJob]) -> None:
        self.refused: dict[int, str] = {}
        self._gateway = gateway
        self._keys: dict[int, tuple[JobKey, int, str]] = {}
        if not (unique := [job for job in jobs if is_unique(job)]):
            return
        payloads = find_archived_arguments(gateway, (job.id for job in unique))
        keys = {job.id: list_keys(job, *payloads[job.id]) for job in unique}
        holders = _lock(gateway, (key for each in keys.values() for key in each))
        # Of several jobs with one key, the newest has the newest arguments.
        for job in sorted(unique, key=lambda job: job.id, reverse=True):
            if rival := _find_rival(holders, keys[job.id], job.id):
                self.refused[job.id] = describe_held_key(rival)
            else:
                key = keys[job.id][0]
                holders[key.id] = job.id
                self._keys[job.id] = key, job.id, job.tenant

    def take(self, ids: Iterable[int]) -> None:
        """Give the keys to the jobs that were redriven."""
        take_keys(self._gateway, [self._keys[job_id] for job_id in ids if job_id in self._keys])


def exchange_key(gateway: CallerGateway, job: HeldJob, old: tuple[str, int], new: tuple[str, int]) -> str | None:
    """Give an edited job the key of its new JSON text and version, or return why that is not possible.

    A dead letter only gives up its old key. It takes the new key when it is redriven.
    """
    if registry.find_deduplication(job.job_type) is None:
        return None
    keys = list_keys(job, *new)
    is_same = keys[0] == list_keys(job, *old)[0]
    if is_same and (job.state.is_finished or old[1] == new[1]):
        return None
    if (owned := lock_keys_of_job(gateway, job.id)) is None:
        return "another transaction is enqueueing a duplicate, try again"
    if not job.state.is_finished and (rival := _find_rival(_lock(gateway, keys), keys, job.id)):
        return None if is_same else describe_held_key(rival)
    release_keys(gateway, job.id, owned)
    if not job.state.is_finished:
        take_keys(gateway, [(keys[0], job.id, job.tenant)])
    return None


def describe_held_key(holder_id: int) -> str:
    """Return the reason for refusing an action because of a unique key."""
    return f"unique key is held by job {holder_id}"
