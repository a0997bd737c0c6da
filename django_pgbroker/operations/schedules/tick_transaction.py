"""Store the occurrences, failures and next run times for one transaction of a scheduler tick, and report them."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple

from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.schedules.occurrence_header import Missed
from django_pgbroker.domain.schedules.occurrence_states import OccurrenceState
from django_pgbroker.domain.schedules.planning import DueSchedule, SchedulePlan, plan_schedule
from django_pgbroker.operations.enqueue.pipeline import send_job_enqueued
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.schedules.occurrences import (
    CreatedJob,
    NewOccurrence,
    build_record,
    count_jobs,
    create_linked,
    create_plain,
    create_plain_if_names_exist,
    is_plain,
    prepare_occurrence,
)
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.schedules.occurrences import (
    Advance,
    advance_schedules,
    fail_schedules,
    record_occurrences,
)

#: The maximum number of occurrences in one transaction. The next tick creates the rest.
MAX_PLAIN_OCCURRENCES = 1_000
#: The maximum number of linked jobs, which are stored one by one, in one transaction. One occurrence can exceed it.
MAX_LINKED_JOBS = 200
_MAX_REASON_LENGTH = 1_000


class FailedSchedule(NamedTuple):
    """A schedule whose occurrences could not be created. ``failures`` counts consecutive failures."""

    id: int
    name: str
    tenant: str
    reason: str
    failures: int


class MissedOccurrences(NamedTuple):
    """Occurrences of a schedule that were not created in time, and whether one run replaces them."""

    name: str
    tenant: str
    missed: Missed
    is_caught_up: bool


@dataclass
class ScheduleTick:
    """The committed results of one tick.

    Attributes:
        made: The number of jobs and run groups that were created.
        woken_queues: The names of queues with new pending jobs.
        has_more: Whether more occurrences are already due.
    """

    made: int = 0
    woken_queues: set[str] = field(default_factory=set)
    failed: list[FailedSchedule] = field(default_factory=list)
    missed: list[MissedOccurrences] = field(default_factory=list)
    has_more: bool = False


class TickTransaction:
    """The writes of one transaction of a tick. Add schedules, call ``store()``, and report after the commit."""

    def __init__(self, gateway: CallerGateway) -> None:
        self._gateway = gateway
        self._plans: list[SchedulePlan] = []
        self._new: list[NewOccurrence] = []
        self._failures: list[tuple[DueSchedule, str]] = []
        self._created: list[CreatedJob] = []
        #: For each linked schedule, whether each occurrence was created or already existed.
        self._linked: dict[int, list[bool]] = {}
        #: The occurrences whose unique key was held.
        self._duplicates: set[tuple[int, datetime]] = set()
        self._failed: list[FailedSchedule] = []
        self._is_truncated = False

    def add_all(self, schedules: Iterable[DueSchedule]) -> list[int]:
        """Add plain schedules or their failures until the transaction is full. Return the linked schedules' IDs."""
        linked: list[int] = []
        for schedule in schedules:
            if len(self._new) >= MAX_PLAIN_OCCURRENCES:
                self._is_truncated = True
                break
            try:
                plan = plan_schedule(schedule)
                if is_plain(plan.spec):
                    self._add(plan)
                else:
                    linked.append(schedule.id)
            except Exception as error:  # A definition, a signature or a middleware can raise anything.
                self.fail(schedule, error)
        return linked

    def add_single(self, schedules: Iterable[DueSchedule]) -> None:
        """Add a plain schedule, or create the occurrences of a linked one. Errors are raised instead of recorded."""
        for schedule in schedules:
            plan = plan_schedule(schedule)
            if is_plain(plan.spec):
                self._add(plan)
            else:
                self._create_linked(plan.cut(max(MAX_LINKED_JOBS // count_jobs(plan.spec), 1)))

    def _add(self, plan: SchedulePlan) -> None:
        """Add all of a plan's occurrences, or none if one cannot be prepared."""
        self._new += [
            prepare_occurrence(self._gateway.alias, plan.schedule, plan.spec, planned)
            for planned in plan.occurrences
            if planned.creates_run
        ]
        self._plans.append(plan)

    def _create_linked(self, plan: SchedulePlan) -> None:
        created = self._linked[plan.schedule.id] = []
        for planned in plan.occurrences:
            handle = create_linked(self._gateway, plan.schedule, plan.spec, planned) if planned.creates_run else None
            if isinstance(handle, JobHandle) and handle.is_duplicate:
                self._duplicates.add((plan.schedule.id, planned.scheduled_for.astimezone(UTC)))
            elif planned.creates_run:
                created.append(handle is not None)
        self._plans.append(plan)

    def fail(self, schedule: DueSchedule, error: Exception) -> None:
        """Add a schedule's failure, to be recorded by ``store()``."""
        self._failures.append((schedule, describe_failure(error)))

    def store_if_names_exist(self) -> list[int]:
        """Like ``store()``, but skip schedules whose queue, job type or tenant has no row yet. Return their IDs.

        Another transaction may be creating those rows, and the other schedules must not wait for it.
        """
        self._created, deferred = create_plain_if_names_exist(self._gateway, self._new) if self._new else ([], [])
        deferred_ids = dict.fromkeys(each.record.schedule_id for each in deferred)
        self._plans = [plan for plan in self._plans if plan.schedule.id not in deferred_ids]
        self._record()
        return list(deferred_ids)

    def store(self) -> None:
        """Write everything that was added.

        Raises:
            EnqueueConflict: A queue, job type or tenant was created after this transaction took its snapshot.
        """
        if self._new:
            self._created = create_plain(self._gateway, self._new)
        self._record()

    def _skip_duplicates(self) -> None:
        self._duplicates |= {
            (each.schedule_id, each.scheduled_for.astimezone(UTC)) for each in self._created if each.is_duplicate
        }
        if not self._duplicates:
            return
        self._created = [each for each in self._created if not each.is_duplicate]
        for position, plan in enumerate(self._plans):
            occurrences = tuple(
                planned._replace(state=OccurrenceState.SKIPPED)
                if (plan.schedule.id, planned.scheduled_for.astimezone(UTC)) in self._duplicates
                else planned
                for planned in plan.occurrences
            )
            self._plans[position] = plan._replace(occurrences=occurrences)

    def _record(self) -> None:
        self._skip_duplicates()
        records = [
            build_record(plan.schedule.id, planned)
            for plan in self._plans
            for planned in plan.occurrences
            if not planned.creates_run
        ]
        if records:
            record_occurrences(self._gateway, records)
        if self._plans:
            advance_schedules(self._gateway, self._advances())
        if self._failures:
            failures = fail_schedules(self._gateway, [(each.id, reason) for each, reason in self._failures])
            self._failed = [
                FailedSchedule(each.id, each.name, each.tenant, reason, failures[each.id])
                for each, reason in self._failures
                if each.id in failures
            ]

    def _advances(self) -> list[Advance]:
        plain = Counter(each.schedule_id for each in self._created)
        return [_advance(plan, self._count_created(plan.schedule.id, plain)) for plan in self._plans]

    def _count_created(self, schedule_id: int, plain: Counter[int]) -> int:
        linked = self._linked.get(schedule_id)
        return plain[schedule_id] if linked is None else sum(linked)

    def report(self, tick: ScheduleTick) -> None:
        """Add the committed results to ``tick``, and send ``job_enqueued``."""
        tick.has_more |= self._is_truncated or any(plan.is_due_again for plan in self._plans)
        tick.made += len(self._created) + sum(sum(each) for each in self._linked.values())
        tick.woken_queues |= {each.job.spec.queue for each in self._created}
        tick.failed += self._failed
        tick.missed += [
            MissedOccurrences(plan.schedule.name, plan.schedule.tenant, planned.missed, planned.creates_run)
            for plan in self._plans
            for planned in plan.occurrences
            if planned.missed is not None
        ]
        send_job_enqueued(
            self._gateway.alias, [each.job for each in self._created], [each.id for each in self._created]
        )


def _advance(plan: SchedulePlan, created: int) -> Advance:
    due = [planned for planned in plan.occurrences if planned.creates_run]
    missed = [planned.missed for planned in plan.occurrences if planned.missed is not None]
    return Advance(
        plan.schedule.id,
        plan.counts_from,
        plan.next_run_at,
        due[-1].scheduled_for if due else None,
        created,
        sum(each.count for each in missed),
        sum(planned.state is OccurrenceState.SKIPPED for planned in plan.occurrences),
        len(due) - created,
    )


def describe_failure(error: Exception) -> str:
    """Return a one-line description of an exception."""
    try:
        lines = str(error).strip().splitlines()
    except Exception:  # A custom __str__ can fail.
        lines = []
    name = "" if isinstance(error, PgbrokerError) else f"{type(error).__name__}: "
    return sanitise_text(f"{name}{lines[0] if lines else 'no message'}", _MAX_REASON_LENGTH)
