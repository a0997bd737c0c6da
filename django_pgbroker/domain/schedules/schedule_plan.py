"""What a due schedule owes now, without the database: which occurrences to make, to skip, and to tell as missed."""

from datetime import datetime, timedelta
from functools import lru_cache
from typing import NamedTuple

from django_pgbroker.domain.schedules.misfire import Due, Missed, decide
from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.domain.schedules.overlap import Overlap
from django_pgbroker.domain.schedules.schedule_spec import ScheduleSpec, read_stored

_TICK = timedelta(microseconds=1)


class DueSchedule(NamedTuple):
    """A schedule as the scheduler holds it. The first fields are the columns of ``find_due_schedules.sql``.

    Args:
        definition: JSON as text.
        counts_from: what is after this instant is still to be made.
        now: the database's time.
        has_live_run: whether a job or group of an earlier occurrence has not ended; False where that is of no interest.
    """

    id: int
    tenant: str
    name: str
    definition: str
    counts_from: datetime
    now: datetime
    has_live_run: bool = False


class Planned(NamedTuple):
    """One occurrence, and what is to become of it.

    Args:
        scheduled_for: its instant.
        state: *made* where it is to be made, else why it is not.
        cause: why it is made.
        missed: those that it stands for; of a *missed* one those that nothing stands for.
    """

    scheduled_for: datetime
    state: OccurrenceState = OccurrenceState.MADE
    cause: Cause = Cause.DUE
    missed: Missed | None = None

    @property
    def is_made(self) -> bool:
        """Whether it is to get a job or a run group."""
        return self.state is OccurrenceState.MADE


class SchedulePlan(NamedTuple):
    """What one schedule owes.

    Args:
        schedule: it.
        spec: what its definition says.
        occurrences: in order of time.
        counts_from: what is after this instant is still to be made.
        next_run_at: the first of it; None when there is none any more.
    """

    schedule: DueSchedule
    spec: ScheduleSpec
    occurrences: tuple[Planned, ...]
    counts_from: datetime
    next_run_at: datetime | None

    @property
    def is_due_again(self) -> bool:
        """Whether more is owed than one decision makes."""
        return self.next_run_at is not None and self.next_run_at <= self.schedule.now

    def cut(self, most: int) -> "SchedulePlan":
        """The same with ``most`` occurrences at most; the next plan goes on where this one ends."""
        if len(self.occurrences) <= most:
            return self
        following = self.occurrences[most].scheduled_for
        return self._replace(occurrences=self.occurrences[:most], counts_from=following - _TICK, next_run_at=following)


#: Definitions are read again at every occurrence; the same text is the same schedule.
read_definition = lru_cache(maxsize=10_000)(read_stored)


def plan_schedule(schedule: DueSchedule) -> SchedulePlan:
    """What is owed of one schedule up to its ``now``, by the rules of its zone as they are now.

    They may be others than those by which it was to be looked at: governments move clocks at short notice.

    Raises:
        InvalidSchedule: its definition cannot be read any more, as when the zone database has lost a place.
    """
    spec = read_definition(schedule.definition)
    first = spec.recurrence.next_after(schedule.counts_from)
    if first is None or first > schedule.now:
        return SchedulePlan(schedule, spec, (), schedule.counts_from, first)
    decision = decide(spec.recurrence, spec.misfire, first, schedule.now)
    occurrences: list[Planned] = []
    if decision.dropped is not None:
        occurrences.append(Planned(decision.dropped.last, OccurrenceState.MISSED, Cause.MISFIRE, decision.dropped))
    is_taken = schedule.has_live_run
    for due in decision.due:
        is_skipped = is_taken and spec.overlap is Overlap.SKIP
        occurrences.append(_plan(due, OccurrenceState.SKIPPED if is_skipped else OccurrenceState.MADE))
        is_taken = True
    return SchedulePlan(schedule, spec, tuple(occurrences), decision.counts_from, decision.next_run_at)


def _plan(due: Due, state: OccurrenceState) -> Planned:
    return Planned(due.scheduled_for, state, Cause.MISFIRE if due.is_missed else Cause.DUE, due.missed)
