"""Give finished unique jobs their keys back when they are redriven."""

from collections.abc import Iterable, Sequence

from django_pgbroker.domain.limits.deduplication import JobKey
from django_pgbroker.registry import registry
from django_pgbroker.runtime.payloads import load_key_arguments
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.held_jobs import HeldJob
from django_pgbroker.store.limits.deduplication import find_archived_arguments, lock_keys, take_keys


def find_unique_key(job: HeldJob, arguments: str) -> JobKey | None:
    """Return the unique key that a job has with these arguments, given as JSON text. A debounce key is not unique."""
    declared = registry.find_deduplication(job.job_type)
    if declared is None or declared.rule.wait is not None:
        return None
    return declared.key_of(job.tenant, load_key_arguments(registry.get(job.job_type), arguments))


class RedriveKeys:
    """Locks the unique keys of finished jobs. ``refused`` has a reason for each job whose key is held by another."""

    def __init__(self, gateway: CallerGateway, jobs: Sequence[HeldJob]) -> None:
        self.refused: dict[int, str] = {}
        self._gateway = gateway
        self._keys: dict[int, tuple[JobKey, int, str]] = {}
        keyed = [job for job in jobs if registry.find_deduplication(job.job_type)]
        arguments = find_archived_arguments(gateway, (job.id for job in keyed)) if keyed else {}
        for job in keyed:
            if key := find_unique_key(job, arguments[job.id]):
                self._keys[job.id] = key, job.id, job.tenant
        if not self._keys:
            return
        locked = lock_keys(gateway, {key.id for key, _, _ in self._keys.values()})
        holders = {key: holder.job_id for key, holder in locked.items()}
        # Of several jobs with one key, the newest has the newest arguments.
        for job_id, (key, _, _) in sorted(self._keys.items(), reverse=True):
            if (holder := holders.setdefault(key.id, job_id)) != job_id:
                self.refused[job_id] = describe_held_key(holder)

    def take(self, ids: Iterable[int]) -> None:
        """Give the keys to the jobs that were redriven."""
        take_keys(self._gateway, [self._keys[job_id] for job_id in ids if job_id in self._keys])


def describe_held_key(holder_id: int) -> str:
    """Return the reason for refusing an action because of a unique key."""
    return f"unique key is held by job {holder_id}"
