"""What a schedule owes after a time in which nobody looked: which occurrences to make, and how to tell the missed ones.

Pure decision for the scheduler: it stores what ``decide`` answers, in one transaction with the jobs.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from itertools import islice, takewhile
from typing import NamedTuple

from django_pgbroker.domain.errors import InvalidSchedule, show_value
from django_pgbroker.domain.schedules.choices import read_choice
from django_pgbroker.domain.schedules.recurrence import MAX_LISTED, Recurrence

DEFAULT_GRACE = timedelta(minutes=1)
DEFAULT_CATCH_UP_COUNT = 10
DEFAULT_CATCH_UP_WINDOW = timedelta(days=1)
MIN_GRACE = timedelta(seconds=1)
MAX_GRACE = timedelta(days=31)
MAX_WINDOW = timedelta(days=366)

#: Occurrences that one decision makes at most; the next decision goes on where this one ended.
MAX_DUE = 100

_TICK = timedelta(microseconds=1)


class MisfirePolicy(StrEnum):
    """What becomes of missed occurrences: those that nobody made before their grace was over."""

    SKIP = "skip"  # none runs
    RUN_ONCE = "run_once"  # one runs for all, and is told which they were
    CATCH_UP = "catch_up"  # the latest of them run, up to a count and within a window


@dataclass(frozen=True)
class MisfireRule:
    """How a schedule treats what it missed.

    Args:
        policy: see ``MisfirePolicy``.
        grace: how late an occurrence may be made and still count as on time, from a second to 31 days.
        count: most missed occurrences that *catch_up* runs, 1 to 1,000.
        window: how old a missed occurrence may be for *catch_up* to run it, up to 366 days.

    Raises:
        InvalidSchedule: a number out of its bounds; the error names it.
    """

    policy: MisfirePolicy = MisfirePolicy.RUN_ONCE
    grace: timedelta = DEFAULT_GRACE
    count: int = DEFAULT_CATCH_UP_COUNT
    window: timedelta = DEFAULT_CATCH_UP_WINDOW

    def __post_init__(self) -> None:
        object.__setattr__(self, "policy", read_choice("misfire", self.policy, MisfirePolicy))
        _check_span("grace", self.grace, MAX_GRACE)
        _check_span("window", self.window, MAX_WINDOW)
        if type(self.count) is not int or not 1 <= self.count <= MAX_LISTED:
            raise InvalidSchedule(
                "count", f"Expected an integer between 1 and {MAX_LISTED:,}, got {show_value(self.count)}."
            )


@dataclass(frozen=True)
class Missed:
    """Occurrences that were missed.

    Args:
        count: how many.
        is_exact: whether it is that many, or at least that many: cron expressions are not counted beyond 1,000.
        first: the earliest.
        last: the latest.
    """

    count: int
    is_exact: bool
    first: datetime
    last: datetime

    def __str__(self) -> str:
        if self.count == 1:
            return f"1 occurrence was missed, at {self.first:%Y-%m-%d %H:%M:%S} UTC"
        least = "" if self.is_exact else "at least "
        return (
            f"{least}{self.count} occurrences were missed, "
            f"from {self.first:%Y-%m-%d %H:%M:%S} to {self.last:%Y-%m-%d %H:%M:%S} UTC"
        )


class Due(NamedTuple):
    """An occurrence to make.

    Args:
        scheduled_for: its instant, however late it is made.
        is_missed: whether its grace was over, so that it is made by the policy.
        missed: what the run is told that it stands for; with *run_once* alone.
    """

    scheduled_for: datetime
    is_missed: bool = False
    missed: Missed | None = None


class Decision(NamedTuple):
    """What to do about a schedule now.

    Args:
        due: occurrences to make, in order.
        dropped: missed ones that no run stands for; to be told in the history.
        next_run_at: when to look again; already past where ``due`` is not all; None when the schedule has ended.
        counts_from: what is after this instant is still to be made; ``next_run_at`` is the first of it.
    """

    due: tuple[Due, ...]
    dropped: Missed | None
    next_run_at: datetime | None
    counts_from: datetime


def decide(recurrence: Recurrence, rule: MisfireRule, next_run_at: datetime, now: datetime) -> Decision:
    """What is owed of the occurrences from ``next_run_at`` to ``now``, both among them.

    An occurrence is missed when it is older than the grace. The others are made, each of them, under every policy.
    After any outage of any schedule this looks at a few thousand instants at most and makes ``MAX_DUE`` at most.

    Args:
        recurrence: as it is now; an occurrence that it no longer has is not made.
        rule: the policy with its numbers.
        next_run_at: what the last decision, or the last change of the schedule, answered.
        now: the database's time.
    """
    on_time_from = max(next_run_at, now - rule.grace)
    missed = _find_missed(recurrence, next_run_at, on_time_from)
    caught_up, dropped = _catch_up(recurrence, rule, missed, now) if missed else ([], None)
    owed = [Due(each, is_missed=True) for each in caught_up]
    on_time, following = _walk_on_time(recurrence, on_time_from, now, MAX_DUE + 1 - len(owed))
    owed += [Due(each) for each in on_time]
    if missed and rule.policy is MisfirePolicy.RUN_ONCE:
        # the run that comes next anyway stands for them; where none does, the last of them runs itself
        owed = [owed[0]._replace(missed=missed), *owed[1:]] if owed else [Due(missed.last, True, missed)]
        dropped = None
    if len(owed) > MAX_DUE:
        following = owed[MAX_DUE].scheduled_for
        return Decision(tuple(owed[:MAX_DUE]), dropped, following, following - _TICK)
    return Decision(tuple(owed), dropped, following, max(now, next_run_at - _TICK))


def _walk_on_time(
    recurrence: Recurrence, first: datetime, now: datetime, most: int
) -> tuple[list[datetime], datetime | None]:
    """The occurrences from ``first`` to ``now``, and the one after them; one walk, since walking is what costs."""
    found: list[datetime] = []
    for each in recurrence.walk_from(first - _TICK):
        if each > now or len(found) >= most:
            return found, each
        found.append(each)
    return found, None


def _find_missed(recurrence: Recurrence, first: datetime, before: datetime) -> Missed | None:
    """The occurrences from ``first`` on that are earlier than ``before``."""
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
    """The missed occurrences that run, and what is left of the others."""
    if rule.policy is not MisfirePolicy.CATCH_UP:
        return [], missed
    oldest = max(missed.first, now - rule.window)
    latest = takewhile(lambda each: each >= oldest, recurrence.walk_back_from(missed.last + _TICK))
    kept = list(islice(latest, rule.count))[::-1]
    last_dropped = recurrence.previous_before(kept[0]) if kept else missed.last
    if last_dropped is None or last_dropped < missed.first:
        return kept, None
    return kept, Missed(*recurrence.count_between(missed.first, last_dropped), missed.first, last_dropped)


def _check_span(name: str, value: object, longest: timedelta) -> None:
    if not isinstance(value, timedelta) or not MIN_GRACE <= value <= longest:
        raise InvalidSchedule(
            name, f"Expected a duration between 1 second and {longest.days} days, got {show_value(value)}."
        )
