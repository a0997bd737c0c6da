"""Lock the keys of new jobs and find the duplicates among them."""

from collections.abc import Sequence
from typing import NamedTuple

from django_pgbroker.domain.errors import DuplicateJob, IdempotencyKeyReused, PgbrokerError
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.limits.deduplication import JobKey, KeyRule
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.deduplication import (
    Unstarted,
    lock_keys,
    lock_unstarted_jobs,
    replace_arguments,
    take_keys,
)


class Stored(NamedTuple):
    """The result of an enqueue.

    Args:
        ids: of each job, or of the job that it duplicates.
        duplicates: the positions of the duplicates.
        changed_queues: the queues of existing jobs whose arguments were replaced.
    """

    ids: list[int]
    duplicates: frozenset[int] = frozenset()
    changed_queues: frozenset[str] = frozenset()


class _Target(NamedTuple):
    """An existing job, or else the job at ``position`` in the list of new jobs."""

    job_id: int | None = None
    position: int = 0


class Deduplicator:
    """Sorts jobs into new ones and duplicates, as if they were enqueued one at a time.

    Create it in a transaction, insert the jobs in ``new``, then call ``finish()``.
    """

    def __init__(self, gateway: CallerGateway, jobs: Sequence[NewJob]) -> None:
        self.new: list[NewJob] = []
        self._gateway = gateway
        self._holders: dict[str, tuple[_Target, str | None]] = {}
        self._unstarted: dict[int, Unstarted] = {}
        self._newest: dict[int, NewJob] = {}
        self._taken: list[tuple[JobKey, _Target, str]] = []
        self._targets: list[_Target] = []
        self._duplicates: set[int] = set()
        if keys := {key.id: key.rule for job in jobs for key in job.keys}:
            self._lock(keys)
        for job in jobs:
            self._add(job)

    def finish(self, new_ids: Sequence[int]) -> Stored:
        """Take the keys and replace the arguments of existing jobs."""

        def id_of(target: _Target) -> int:
            return target.job_id or new_ids[target.position]

        take_keys(self._gateway, [(key, id_of(target), tenant) for key, target, tenant in self._taken])
        queues = replace_arguments(self._gateway, self._newest)
        return Stored([id_of(target) for target in self._targets], frozenset(self._duplicates), queues)

    def _lock(self, rules: dict[str, KeyRule]) -> None:
        holders = lock_keys(self._gateway, rules)
        mergeable = [key for key in holders if rules[key].on_conflict == "replace" or rules[key].wait is not None]
        if mergeable:
            self._unstarted = lock_unstarted_jobs(self._gateway, (holders[key].job_id for key in mergeable))
        for key, (job_id, request) in holders.items():
            if rules[key].wait is None or _can_debounce(rules[key], self._unstarted.get(job_id)):
                self._holders[key] = _Target(job_id), request

    def _add(self, job: NewJob) -> None:
        free = []
        for key in job.keys:
            if key.id in self._holders:
                target, request = self._holders[key.id]
                check_duplicate(job, key, target.job_id, request)
                self._duplicates.add(len(self._targets))
                if key.rule.on_conflict == "replace":
                    self._replace(target, job)
                break
            free.append(key)
        else:
            target = _Target(position=len(self.new))
            self.new.append(job)
        self._targets.append(target)
        for key in free:
            self._holders[key.id] = target, key.request
            self._taken.append((key, target, job.spec.tenant))

    def _replace(self, target: _Target, job: NewJob) -> None:
        if target.job_id is None:
            self.new[target.position] = self.new[target.position]._replace(arguments=job.arguments)
        elif target.job_id in self._unstarted:
            self._newest[target.job_id] = job


def _can_debounce(rule: KeyRule, job: Unstarted | None) -> bool:
    """Return whether a job can take a repeat without losing it.

    A job past ``max_wait`` cannot, because a stream of repeats could keep its row locked and keep workers away.
    """
    if job is None or (rule.max_wait is not None and job.age >= rule.max_wait):
        return False
    return job.expires_in is None or job.expires_in > (rule.wait or 0)


def check_duplicate(job: NewJob, key: JobKey, holder_id: int | None, request: str | None) -> None:
    """Raise an error if ``job`` may not resolve to the job that holds ``key``, which is new if it has no ID."""
    if key.request == request and key.rule.on_conflict != "raise":
        return
    holder = "an earlier job in the same call" if holder_id is None else f"job {holder_id}"
    error: PgbrokerError
    if key.request is None:
        error = DuplicateJob(
            f"The unique key of this {job.spec.job_type!r} job is held by {holder}. Use that job, or enqueue again "
            "when the key is free.",
            holder_id,
        )
    else:
        error = IdempotencyKeyReused(
            f"This idempotency key was already used for {holder}, which has a different job type, arguments or run "
            "group. Use a new key for each request.",
            holder_id,
        )
    error.index = job.item
    raise error
