"""Apply an action to one batch of jobs: lock them, change them and write the audit entry in one transaction."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any

from django.db import OperationalError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action import Action
from django_pgbroker.domain.actions import CLONE_JOB, EDIT_JOB, MOVE_JOB, REDRIVE_JOB, RETRY_JOB, SET_JOB_PRIORITY
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.names import OUTBOX_QUEUE, OWN_JOB_TYPES, is_delivery
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.verb_report import MAX_NAMED, Refusal, RefusalKind, VerbReport
from django_pgbroker.operations.action_runner import ActionRun
from django_pgbroker.operations.actors import Actor
from django_pgbroker.operations.job_actions import Outcome, find_step
from django_pgbroker.operations.permissions import is_allowed
from django_pgbroker.runtime.announcer import announce_on_commit
from django_pgbroker.runtime.listener import name_cancel
from django_pgbroker.store.errors import is_passing
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.held_jobs import HeldJob, find_existing, lock_jobs

#: The number of jobs that are locked and changed in one transaction.
BATCH = 500

#: An action fails after waiting this long for a row lock, so that it doesn't stall a web request.
_LOCK_TIMEOUT_MILLISECONDS = 3_000

#: The attempts for a batch that deadlocks, and the lookups for jobs that keep moving between tables.
_MAX_ATTEMPTS = 5
_MAX_LOOKS = 20

#: Beyond this many running jobs, workers learn of a cancellation at the next lease renewal instead of by NOTIFY.
_MAX_TOLD = 100

#: These actions restore a job or copy its arguments. For an internal job, the original action is repeated instead.
_NOT_ON_OWN_JOBS = frozenset({REDRIVE_JOB, EDIT_JOB, CLONE_JOB})
_NOT_ON_FORWARDING_JOBS = frozenset({EDIT_JOB, CLONE_JOB, MOVE_JOB, SET_JOB_PRIORITY})


@dataclass
class JobChange:
    """An action on jobs, with its options and actor. Each batch is a transaction, or a savepoint in the caller's.

    Attributes:
        options: The action's options, as strict JSON.
        states: The states of the jobs to change. Defaults to all states that the action applies to.
        audit_target: Additional keys for the audit entry's target, such as the filter or the background job.
        audit_action: The action to record for each batch, if the whole change has its own audit entry.
    """

    verb: Action
    options: Mapping[str, Any]
    actor: Actor
    gateway: CallerGateway
    states: frozenset[JobState] = frozenset()
    origin: Mapping[str, Any] = field(default_factory=dict)
    noted_as: Action | None = None
    _permitted: dict[tuple[str, str], bool] = field(default_factory=dict)

    def change_by_id(self, ids: Sequence[int]) -> VerbReport:
        """Change up to ``BATCH`` jobs. Each is either changed or refused with a reason."""
        report, left = VerbReport(self.verb.name), list(ids)
        for _ in range(_MAX_LOOKS):
            moved: list[int] = []
            report += self.change_held(partial(self._lock, left, moved), partial(_without, left, moved))
            if not moved:
                return report
            left = moved
        refusals = tuple(Refusal(job_id, RefusalKind.UNCHANGED, "state kept changing, try again") for job_id in left)
        return report + VerbReport(self.verb.name, refused=len(refusals), refusals=refusals)

    def change_held(
        self,
        lock: Callable[[], Sequence[HeldJob]],
        named: Callable[[], Iterable[int]] = tuple,
        reach: Callable[[], int] | None = None,
    ) -> VerbReport:
        """Change the jobs that ``lock`` locks and returns.

        Args:
            lock: Called inside the transaction.
            requested_ids: Called after ``lock``. Any of these IDs that ``lock`` did not find are refused.
            reach: Called after ``lock``. Returns the last ID that a filter has covered, for the audit entry.
        """
        for attempt in count(1):
            try:
                with self.gateway.all_or_nothing(_LOCK_TIMEOUT_MILLISECONDS):
                    fit, refusals, outcome = self._change_locked(lock(), named, reach)
                break
            except OperationalError as error:
                if attempt >= _MAX_ATTEMPTS or not is_passing(error) or self.gateway.is_in_transaction:
                    raise
        settled = {*outcome.changed, *outcome.requested}
        refusals += [
            Refusal(job.id, RefusalKind.UNCHANGED, outcome.reasons.get(job.id, outcome.unchanged))
            for job in fit
            if job.id not in settled
        ]
        self._announce(outcome)
        return VerbReport(
            self.verb.name,
            changed=len(outcome.changed),
            requested=len(outcome.requested),
            ids=tuple(outcome.changed),
            created=tuple(outcome.created),
            refused=len(refusals),
            refusals=tuple(sorted(refusals, key=lambda refusal: refusal.job_id)[:MAX_NAMED]),
        )

    def _change_locked(
        self, held: Sequence[HeldJob], named: Callable[[], Iterable[int]], reach: Callable[[], int] | None
    ) -> tuple[list[HeldJob], list[Refusal], Outcome]:
        fit, refusals = self._sort_out(held, named())
        outcome = find_step(self.verb)(self.gateway, fit, self.options, self.actor) if fit else Outcome([], {})
        if outcome.changed:
            done = set(outcome.changed)
            reached = {} if reach is None else {"reached": reach()}
            for changed in _split_by_tenant([job for job in fit if job.id in done]):
                self._write_audit(changed, outcome, reached)
        return fit, refusals, outcome

    @property
    def origins(self) -> frozenset[JobState]:
        """The states of the jobs to change."""
        return self.states or self.verb.states

    def _lock(self, ids: Sequence[int], moved: list[int]) -> list[HeldJob]:
        """Lock the jobs. A job that was redriven between the two queries is left for the next transaction.

        Locking it now would break the lock order and could deadlock.
        """
        held = lock_jobs(self.gateway, ids)
        missing = set(ids) - {job.id for job in held}
        moved[:] = find_existing(self.gateway, missing) if missing else []
        return held

    def _sort_out(self, held: Sequence[HeldJob], ids: Iterable[int]) -> tuple[list[HeldJob], list[Refusal]]:
        known = {job.id for job in held}
        refusals = [
            Refusal(job_id, RefusalKind.NOT_FOUND, "does not exist (never committed, or deleted by retention)")
            for job_id in ids
            if job_id not in known
        ]
        fit = []
        for job in held:
            if not self._is_permitted(job):
                why = f"no permission for queue {job.queue!r} of tenant {job.tenant!r}"
                refusals.append(Refusal(job.id, RefusalKind.NOT_PERMITTED, why))
            elif self._is_out_of_reach(job):
                why = "internal job, repeat the original action instead"
                refusals.append(Refusal(job.id, RefusalKind.WRONG_STATE, why))
            elif self.verb in _NOT_ON_FORWARDING_JOBS and (target := forwarding_target(job.job_type)):
                why = f"forwarding job, change the job that it creates in database {target!r} instead"
                refusals.append(Refusal(job.id, RefusalKind.WRONG_STATE, why))
            elif self.options.get("queue") not in (None, OUTBOX_QUEUE) and is_delivery(job.job_type):
                refusals.append(Refusal(job.id, RefusalKind.WRONG_STATE, f"only runs in queue {OUTBOX_QUEUE!r}"))
            elif job.state not in self.origins:
                kind = RefusalKind.FINISHED if job.state.is_finished else RefusalKind.WRONG_STATE
                refusals.append(Refusal(job.id, kind, describe_wrong_state(self.verb, job.state)))
            else:
                fit.append(job)
        return fit, refusals

    def _is_out_of_reach(self, job: HeldJob) -> bool:
        returns = self.verb in _NOT_ON_OWN_JOBS or (self.verb == RETRY_JOB and job.state.is_finished)
        return returns and job.job_type in OWN_JOB_TYPES

    def _is_permitted(self, job: HeldJob) -> bool:
        """Return whether the actor has permission for the job's tenant, its queue and the destination queue."""
        return all(
            self._is_permitted_in(queue, job.tenant) for queue in {job.queue, self.options.get("queue") or job.queue}
        )

    def _is_permitted_in(self, queue: str, tenant: str) -> bool:
        place = (queue, tenant)
        if place not in self._permitted:
            self._permitted[place] = is_allowed(self.actor, self.verb, queue=queue, tenant=tenant)
        return self._permitted[place]

    def _write_audit(self, changed: Sequence[HeldJob], outcome: Outcome, reached: Mapping[str, int]) -> None:
        before: dict[str, Any] = {"states": dict(Counter(job.state.label for job in changed))}
        if len(changed) == 1:
            [job] = changed
            before = {"state": job.state.label, "queue": job.queue, "priority": job.priority}
        ActionRun(self.noted_as or self.verb, self.actor, self.gateway).audit(
            target={
                "jobs": [job.id for job in changed],
                "queues": sorted({job.queue for job in changed}),
                **self.origin,
            },
            before={**before, **(outcome.before or {})},
            after={**outcome.after, **reached},
            count=len(changed),
            tenant=changed[0].tenant if len({job.tenant for job in changed}) == 1 else None,
        )

    def _announce(self, outcome: Outcome) -> None:
        if not get_settings().listen:
            return
        for queue in sorted(outcome.woken) if outcome.changed else ():
            announce_on_commit(self.gateway.alias, queue, self.gateway.connection)
        for job_id in outcome.requested[:_MAX_TOLD]:
            announce_on_commit(self.gateway.alias, name_cancel(job_id), self.gateway.connection)


def _split_by_tenant(jobs: list[HeldJob]) -> list[list[HeldJob]]:
    """With ``TENANCY`` on, each tenant gets an audit entry that its staff can read."""
    if not get_settings().tenancy:
        return [jobs]
    return [[job for job in jobs if job.tenant == name] for name in dict.fromkeys(job.tenant for job in jobs)]


def _without(ids: Sequence[int], moved: Sequence[int]) -> list[int]:
    return sorted(set(ids) - set(moved))


def describe_wrong_state(verb: Action, state: JobState) -> str:
    """Return the refusal reason for a job in ``state``, including the states that the action accepts."""
    *others, last = sorted(each.label for each in verb.states)
    possible = f"{', '.join(others)} or {last}" if others else last
    when = "already" if state.is_finished else "currently"
    return f"{when} {state.label} (this action applies to {possible} jobs)"
