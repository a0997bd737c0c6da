"""Apply an action to one batch of jobs: lock them, change them and write the audit entry in one transaction."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any

from django.db import OperationalError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action_report import MAX_NAMED, ActionReport, Refusal, RefusalKind
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import (
    CANCEL_JOB,
    CLONE_JOB,
    EDIT_JOB,
    MOVE_JOB,
    PURGE_QUEUE,
    REDRIVE_JOB,
    RETRY_JOB,
    SET_JOB_PRIORITY,
)
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.names import INTERNAL_JOB_TYPES, OUTBOX_QUEUE, is_delivery
from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.actions.job_transitions import TRANSITIONS, BatchResult
from django_pgbroker.operations.actions.permissions import is_allowed
from django_pgbroker.operations.actions.runner import ActionRun
from django_pgbroker.operations.actors import Actor
from django_pgbroker.runtime.db.listener import cancel_payload
from django_pgbroker.runtime.db.notifier import notify_each_on_commit
from django_pgbroker.runtime.lifecycle import waiting_jobs_cancelled
from django_pgbroker.store.errors import is_transient
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_locks import LockedJob, find_existing, lock_jobs
from django_pgbroker.store.job_queries import keep_visible

#: The number of jobs that are locked and changed in one transaction.
BATCH = 500

#: An action fails after waiting this long for a row lock, so that it doesn't stall a web request.
_LOCK_TIMEOUT_MILLISECONDS = 3_000

#: How often to try a batch that deadlocks, and to look up jobs that keep moving between the live and archive tables.
_MAX_ATTEMPTS = 5
_MAX_LOOKUPS = 20

#: Beyond this many running jobs, workers learn of a cancellation at the next lease renewal instead of by NOTIFY.
_MAX_NOTIFIED = 100

#: These actions restore a job or copy its arguments. For an internal job, the original action is repeated instead.
_NOT_ON_INTERNAL_JOBS = frozenset({REDRIVE_JOB, EDIT_JOB, CLONE_JOB})
_NOT_ON_FORWARDING_JOBS = frozenset({EDIT_JOB, CLONE_JOB, MOVE_JOB, SET_JOB_PRIORITY})


@dataclass
class JobChange:
    """An action on jobs, with its options and actor. Each batch is a transaction, or a savepoint in the caller's.

    Attributes:
        options: The action's options, as strict JSON.
        states: The states of the jobs to change. Defaults to all states that the action applies to.
        audit_target: Additional keys for the audit entry's target, such as the filter or the background job.
        refuse: Returns the reasons, by ID, why some of the locked jobs must not be changed.
        audit_action: The action to record for each batch, if the whole change has its own audit entry.
    """

    action: Action
    options: Mapping[str, Any]
    actor: Actor
    gateway: CallerGateway
    states: frozenset[JobState] = frozenset()
    audit_target: Mapping[str, Any] = field(default_factory=dict)
    audit_action: Action | None = None
    refuse: Callable[[Sequence[LockedJob]], Mapping[int, str]] = lambda _jobs: {}
    _permitted: dict[tuple[str, str], bool] = field(default_factory=dict)

    def change_by_id(self, ids: Sequence[int]) -> ActionReport:
        """Change up to ``BATCH`` jobs. Each is either changed or refused with a reason."""
        report, remaining = ActionReport(self.action.name), list(ids)
        for _ in range(_MAX_LOOKUPS):
            moved: list[int] = []
            report += self.change_locked(partial(self._lock, remaining, moved), partial(_without, remaining, moved))
            if not moved:
                return report
            remaining = moved
        refusals = tuple(
            Refusal(job_id, RefusalKind.UNCHANGED, "state kept changing, try again") for job_id in remaining
        )
        return report + ActionReport(self.action.name, refused=len(refusals), refusals=refusals)

    def change_locked(
        self,
        lock: Callable[[], Sequence[LockedJob]],
        requested_ids: Callable[[], Iterable[int]] = tuple,
        last_id: Callable[[], int] | None = None,
    ) -> ActionReport:
        """Change the jobs that ``lock`` locks and returns.

        Args:
            lock: Called inside the transaction.
            requested_ids: Called after ``lock``. Any of these IDs that ``lock`` did not find are refused.
            last_id: Called after ``lock``. Returns the last ID that a filter has covered, for the audit entry.
        """
        for attempt in count(1):
            try:
                with self.gateway.all_or_nothing(_LOCK_TIMEOUT_MILLISECONDS):
                    eligible, refusals, result = self._apply(lock(), requested_ids, last_id)
                break
            except OperationalError as error:
                if attempt >= _MAX_ATTEMPTS or not is_transient(error) or self.gateway.is_in_transaction:
                    raise
        handled = {*result.changed, *result.requested}
        refusals += [
            Refusal(job.id, RefusalKind.UNCHANGED, result.reasons.get(job.id, result.unchanged))
            for job in eligible
            if job.id not in handled
        ]
        notify_each_on_commit(self.gateway, sorted(result.woken) if result.changed else ())
        notify_each_on_commit(self.gateway, map(cancel_payload, result.requested[:_MAX_NOTIFIED]))
        if self.action in (CANCEL_JOB, PURGE_QUEUE) and (ids := {*result.changed} - {*result.requested}):
            waiting_jobs_cancelled.send(None, jobs=[job for job in eligible if job.id in ids], using=self.gateway.alias)
        return ActionReport(
            self.action.name,
            changed=len(result.changed),
            requested=len(result.requested),
            ids=tuple(result.changed),
            created=tuple(result.created),
            refused=len(refusals),
            refusals=tuple(sorted(refusals, key=lambda refusal: refusal.job_id)[:MAX_NAMED]),
        )

    def _apply(
        self, locked: Sequence[LockedJob], requested_ids: Callable[[], Iterable[int]], last_id: Callable[[], int] | None
    ) -> tuple[list[LockedJob], list[Refusal], BatchResult]:
        eligible, refusals = self._split_eligible(locked, requested_ids())
        result = (
            TRANSITIONS[self.action](self.gateway, eligible, self.options, self.actor)
            if eligible
            else BatchResult([], {})
        )
        if result.changed:
            changed_ids = set(result.changed)
            reached = {} if last_id is None else {"reached": last_id()}
            for changed in _split_by_tenant([job for job in eligible if job.id in changed_ids]):
                self._write_audit(changed, result, reached)
        return eligible, refusals, result

    @property
    def source_states(self) -> frozenset[JobState]:
        """The states of the jobs to change."""
        return self.states or self.action.states

    def _lock(self, ids: Sequence[int], moved: list[int]) -> list[LockedJob]:
        """Lock the jobs. A job that was redriven between the two queries is left for the next transaction.

        Locking it now would break the lock order and could deadlock.
        """
        visible = keep_visible(self.gateway, ids)
        locked = lock_jobs(self.gateway, visible)
        missing = set(visible) - {job.id for job in locked}
        moved[:] = find_existing(self.gateway, missing) if missing else []
        return locked

    def _split_eligible(self, locked: Sequence[LockedJob], ids: Iterable[int]) -> tuple[list[LockedJob], list[Refusal]]:
        found_ids = {job.id for job in locked}
        refusals = [
            Refusal(job_id, RefusalKind.NOT_FOUND, "does not exist (never committed, or deleted by retention)")
            for job_id in ids
            if job_id not in found_ids
        ]
        eligible, reasons = [], self.refuse(locked)
        for job in locked:
            if not self._is_permitted(job):
                reason = f"no permission for queue {job.queue!r} of tenant {job.tenant!r}"
                refusals.append(Refusal(job.id, RefusalKind.NOT_PERMITTED, reason))
            elif self._restores_internal_job(job):
                reason = "internal job, repeat the original action instead"
                refusals.append(Refusal(job.id, RefusalKind.WRONG_STATE, reason))
            elif self.action in _NOT_ON_FORWARDING_JOBS and (target := forwarding_target(job.job_type)):
                reason = f"forwarding job, change the job that it creates in database {target!r} instead"
                refusals.append(Refusal(job.id, RefusalKind.WRONG_STATE, reason))
            elif self.options.get("queue") not in (None, OUTBOX_QUEUE) and is_delivery(job.job_type):
                refusals.append(Refusal(job.id, RefusalKind.WRONG_STATE, f"only runs in queue {OUTBOX_QUEUE!r}"))
            elif job.state not in self.source_states:
                kind = RefusalKind.FINISHED if job.state.is_finished else RefusalKind.WRONG_STATE
                refusals.append(Refusal(job.id, kind, describe_wrong_state(self.action, job.state)))
            elif job.id in reasons:
                refusals.append(Refusal(job.id, RefusalKind.UNCHANGED, reasons[job.id]))
            else:
                eligible.append(job)
        return eligible, refusals

    def _restores_internal_job(self, job: LockedJob) -> bool:
        restores = self.action in _NOT_ON_INTERNAL_JOBS or (self.action == RETRY_JOB and job.state.is_finished)
        return restores and job.job_type in INTERNAL_JOB_TYPES

    def _is_permitted(self, job: LockedJob) -> bool:
        """Return whether the actor has permission for the job's tenant, its queue and the destination queue."""
        return all(
            self._is_permitted_in(queue, job.tenant) for queue in {job.queue, self.options.get("queue") or job.queue}
        )

    def _is_permitted_in(self, queue: str, tenant: str) -> bool:
        key = (queue, tenant)
        if key not in self._permitted:
            self._permitted[key] = is_allowed(self.actor, self.action, queue=queue, tenant=tenant)
        return self._permitted[key]

    def _write_audit(self, changed: Sequence[LockedJob], result: BatchResult, reached: Mapping[str, int]) -> None:
        before: dict[str, Any] = {"states": dict(Counter(job.state.label for job in changed))}
        if len(changed) == 1:
            [job] = changed
            before = {"state": job.state.label, "queue": job.queue, "priority": job.priority}
        ActionRun(self.audit_action or self.action, self.actor, self.gateway).audit(
            target={
                "jobs": [job.id for job in changed],
                "queues": sorted({job.queue for job in changed}),
                **self.audit_target,
            },
            before={**before, **(result.before or {})},
            after={**result.after, **reached},
            count=len(changed),
            tenant=changed[0].tenant if len({job.tenant for job in changed}) == 1 else None,
        )


def _split_by_tenant(jobs: list[LockedJob]) -> list[list[LockedJob]]:
    """Split by tenant if ``TENANCY`` is on, so that each gets an audit entry that its staff can read."""
    if not get_settings().tenancy:
        return [jobs]
    return [[job for job in jobs if job.tenant == name] for name in dict.fromkeys(job.tenant for job in jobs)]


def _without(ids: Sequence[int], moved: Sequence[int]) -> list[int]:
    return sorted(set(ids) - set(moved))


def describe_wrong_state(action: Action, state: JobState) -> str:
    """Return the refusal reason for a job in ``state``, including the states that the action accepts."""
    *others, last = sorted(each.label for each in action.states)
    accepted = f"{', '.join(others)} or {last}" if others else last
    when = "already" if state.is_finished else "currently"
    return f"{when} {state.label} (this action applies to {accepted} jobs)"
