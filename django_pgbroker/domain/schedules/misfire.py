"""Misfire policies: decide which occurrences to create after the scheduler was down, and which to record as missed.

The scheduler stores the result of ``decide()`` in the same transaction as the jobs.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from itertools import islice, takewhile
from typing import NamedTuple

from django_pgbroker.domain.errors import InvalidSchedule, show_value
from django_pgbroker.domain.schedules.occurrence_header import Missed
from django_pgbroker.domain.schedules.recurrence import MAX_LISTED, Recurrence, check_duration
from django_pgbroker.domain.validation import read_schedule_choice

DEFAULT_GRACE = timedelta(minutes=1)
DEFAULT_CATCH_UP_COUNT = 10
MIN_GRACE = timedelta(seconds=1)
MAX_GRACE = timedelta(days=31)
MAX_WINDOW = timedelta(days=366)

#: The maximum number of occurrences in one decision. The next decision continues from there.
MAX_DUE = 100

_TICK = timedelta(microseconds=1)


class MisfirePolicy(StrEnum):
    """How to handle occurrences that were not created within their grace period."""

    SKIP = "skip"  # Run none of them.
    RUN_ONCE = "run_once"  # Run once, and pass the missed range to the job.
    CATCH_UP = "catch_up"  # Run the latest ones, up to a count.


@dataclass(frozen=True)
class MisfireRule:
    """A misfire policy and its parameters.

    Args:
        grace: How late an occurrence can be created and still count as on time, from 1 second to 31 days.
        count: The maximum number of missed occurrences that ``catch_up`` runs, from 1 to 1,000.
        window: The maximum age of a missed occurrence that ``catch_up`` runs, up to 366 days. ``None`` for any age.
    """

    policy: MisfirePolicy = MisfirePolicy.RUN_ONCE
    grace: timedelta = DEFAULT_GRACE
    count: int = DEFAULT_CATCH_UP_COUNT
    window: timedelta | None = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "policy", read_schedule_choice("misfire", self.policy, MisfirePolicy))
        check_duration("grace", self.grace, MIN_GRACE, MAX_GRACE)
        if self.window is not None:
            check_duration("window", self.window, MIN_GRACE, MAX_WINDOW)
        if type(self.count) is not int or not 1 <= self.count <= MAX_LISTED:
            raise InvalidSchedule(
                "count", f"Expected an integer between 1 and {MAX_LISTED:,}, got {show_value(self.count)}."
            )


class Due(NamedTuple):
    """An occurrence to create.

    Args:
        scheduled_for: Its scheduled time, however late it is created.
        is_missed: Whether its grace period has ended, so that the misfire policy creates it.
        missed: The missed occurrences that it replaces. Only set with ``run_once``.
    """

    scheduled_for: datetime
    is_missed: bool = False
    missed: Missed | None = None


class Decision(NamedTuple):
    """The occurrences that are due now, and the schedule's next position.

    Args:
        due: The occurrences to create, in order.
        dropped: The missed occurrences that no run replaces, to be recorded in the history.
        next_run_at: The next occurrence, or ``None`` if the schedule has ended. It is in the past if more are due.
        counts_from: Occurrences after this time are still to be created, starting with ``next_run_at``.
    """

    due: tuple[Due, ...]
    dropped: Missed | None
    next_run_at: datetime | None
    counts_from: datetime


def decide(recurrence: Recurrence, rule: MisfireRule, next_run_at: datetime, now: datetime) -> Decision:
    """Decide which occurrences from ``next_run_at`` to ``now``, inclusive, to create.

    An occurrence is missed if it is older than the grace period. All others are created under every policy. However
    long the outage was, this examines at most a few thousand times and creates at most ``MAX_DUE`` occurrences.

    Args:
        recurrence: The current timing. Occurrences of an earlier timing are not created.
        next_run_at: The value from the last decision, or from the last change to the schedule.
        now: The database's time.
    """
    on_time_from = max(next_run_at, now - rule.grace)
    missed = _find_missed(recurrence, next_run_at, on_time_from)
    caught_up, dropped = _catch_up(recurrence, rule, missed, now) if missed else ([], None)
    due = [Due(each, is_missed=True) for each in caught_up]
    on_time, following = _walk_on_time(recurrence, on_time_from, now, MAX_DUE + 1 - len(due))
    due += [Due(each) for each in on_time]
    if missed and rule.policy is MisfirePolicy.RUN_ONCE:
        # The first on-time run replaces the missed ones. If there is none, the last missed occurrence runs.
        due = [due[0]._replace(missed=missed), *due[1:]] if due else [Due(missed.last, True, missed)]
        dropped = None
    if len(due) > MAX_DUE:
        following = due[MAX_DUE].scheduled_for
        return Decision(tuple(due[:MAX_DUE]), dropped, following, following - _TICK)
    return Decision(tuple(due), dropped, following, max(now, next_run_at - _TICK))


def _walk_on_time(
    recurrence: Recurrence, first: datetime, now: datetime, limit: int
) -> tuple[list[datetime], datetime | None]:
    """Return the occurrences from ``first`` to ``now`` and the next one, in a single pass because iterating is slow."""
    found: list[datetime] = []
    for each in recurrence.walk_from(first - _TICK):
        if each > now or len(found) >= limit:
            return found, each
        found.append(each)
    return found, None


def _find_missed(recurrence: Recurrence, first: datetime, before: datetime) -> Missed | None:
    """Return the range of occurrences from ``first`` up to, but not including, ``before``."""
    if before <= first:
        return None
    earliest = recurrence.next_after(first - _TICK)
    latest = recurrence.previous_before(before)
    if earliest is None or latest is None or latest < earliest:
        return None
    return Missed(*recurrence.count_between(earliest, latest), earliest, latest)


def _catch_up(
    recurrence: Recurrence, rule: MisfireRule, missed: Missed, now: datetime
) -> tuple[list[datetime], Missed | None]:
    """Return the missed occurrences to run, and the range of those to drop."""
    if rule.policy is not MisfirePolicy.CATCH_UP:
        return [], missed
    oldest = missed.first if rule.window is None else max(missed.first, now - rule.window)
    latest = takewhile(lambda each: each >= oldest, recurrence.walk_back_from(missed.last + _TICK))
    kept = list(islice(latest, rule.count))[::-1]
    last_dropped = recurrence.previous_before(kept[0]) if kept else missed.last
    if last_dropped is None or last_dropped < missed.first:
        return kept, None
    return kept, Missed(*recurrence.count_between(missed.first, last_dropped), missed.first, last_dropped)
