"""Plan which occurrences of a due schedule to create, skip or record as missed, without using the database."""

from datetime import datetime, timedelta
from functools import lru_cache
from typing import NamedTuple

from django_pgbroker.domain.schedules.misfire import Due, decide
from django_pgbroker.domain.schedules.occurrence_header import Missed
from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.domain.schedules.spec import Overlap, ScheduleSpec, read_stored

_TICK = timedelta(microseconds=1)


class DueSchedule(NamedTuple):
    """A schedule that the scheduler has locked. The first fields are the columns of ``find_due_schedules``.

    Args:
        definition: JSON text.
        counts_from: Occurrences after this time are still to be created.
        now: The database's time.
        has_live_run: Whether an earlier occurrence's job or group is unfinished. False if that is irrelevant.
    """

    id: int
    tenant: str
    name: str
    definition: str
    counts_from: datetime
    now: datetime
    has_live_run: bool = False


class PlannedOccurrence(NamedTuple):
    """An occurrence and the state to record for it.

    Args:
        missed: The missed occurrences that this run replaces or, in the state ``MISSED``, the dropped ones.
    """

    scheduled_for: datetime
    state: OccurrenceState = OccurrenceState.MADE
    cause: Cause = Cause.DUE
    missed: Missed | None = None

    @property
    def creates_run(self) -> bool:
        """Whether the occurrence gets a job or a run group."""
        return self.state is OccurrenceState.MADE


class SchedulePlan(NamedTuple):
    """The due occurrences of one schedule, in order.

    Args:
        counts_from: Occurrences after this time are still to be created.
        next_run_at: The first of those, or ``None`` if there are no more.
    """

    schedule: DueSchedule
    spec: ScheduleSpec
    occurrences: tuple[PlannedOccurrence, ...]
    counts_from: datetime
    next_run_at: datetime | None

    @property
    def is_due_again(self) -> bool:
        """Whether more occurrences are due than this plan contains."""
        return self.next_run_at is not None and self.next_run_at <= self.schedule.now

    def cut(self, limit: int) -> "SchedulePlan":
        """Return the plan with at most ``limit`` occurrences. The next plan continues from there."""
        if len(self.occurrences) <= limit:
            return self
        following = self.occurrences[limit].scheduled_for
        return self._replace(occurrences=self.occurrences[:limit], counts_from=following - _TICK, next_run_at=following)


#: Cached by text, because a definition is parsed at every occurrence.
read_definition = lru_cache(maxsize=10_000)(read_stored)


def plan_schedule(schedule: DueSchedule) -> SchedulePlan:
    """Plan a schedule's occurrences up to ``schedule.now``.

    The first occurrence is computed again, because the time zone's rules may have changed since it was stored.

    Raises:
        InvalidSchedule: The definition can no longer be read, for example because its time zone was removed.
    """
    spec = read_definition(schedule.definition)
    first = spec.recurrence.next_after(schedule.counts_from)
    if first is None or first > schedule.now:
        return SchedulePlan(schedule, spec, (), schedule.counts_from, first)
    decision = decide(spec.recurrence, spec.misfire, first, schedule.now)
    occurrences: list[PlannedOccurrence] = []
    if decision.dropped is not None:
        occurrences.append(
            PlannedOccurrence(decision.dropped.last, OccurrenceState.MISSED, Cause.MISFIRE, decision.dropped)
        )
    has_previous_run = schedule.has_live_run
    for due in decision.due:
        is_skipped = has_previous_run and spec.overlap is Overlap.SKIP
        occurrences.append(_plan(due, OccurrenceState.SKIPPED if is_skipped else OccurrenceState.MADE))
        has_previous_run = True
    return SchedulePlan(schedule, spec, tuple(occurrences), decision.counts_from, decision.next_run_at)


def _plan(due: Due, state: OccurrenceState) -> PlannedOccurrence:
    return PlannedOccurrence(due.scheduled_for, state, Cause.MISFIRE if due.is_missed else Cause.DUE, due.missed)
