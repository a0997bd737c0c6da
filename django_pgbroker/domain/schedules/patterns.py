"""The three patterns of a recurrence: a cron expression in a time zone, a fixed interval and a single time."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Protocol

from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.domain.schedules.cron import CronExpression
from django_pgbroker.domain.schedules.wall_time import (
    MissingTime,
    OffsetPeriod,
    RepeatedTime,
    find_period,
    periods_back_from,
    periods_from,
    to_utc,
    to_wall,
)

_SECOND = timedelta(seconds=1)


class Pattern(Protocol):
    """A set of times, without the schedule's start and end. All times are aware and in UTC."""

    def next_after(self, when: datetime) -> datetime | None:
        """Return the first time after ``when``, if any."""
        ...

    def previous_before(self, when: datetime) -> datetime | None:
        """Return the last time before ``when``, if any."""
        ...

    def count_between(self, first: datetime, last: datetime) -> int | None:
        """Count the times from ``first`` to ``last``, inclusive. Return ``None`` if that requires iterating."""
        ...


@dataclass(frozen=True)
class OncePattern:
    """A single time."""

    at: datetime

    def next_after(self, when: datetime) -> datetime | None:
        return self.at if when < self.at else None

    def previous_before(self, when: datetime) -> datetime | None:
        return self.at if self.at < when else None

    def count_between(self, first: datetime, last: datetime) -> int | None:
        return 1


@dataclass(frozen=True)
class IntervalPattern:
    """A fixed interval of elapsed time, counted from an anchor in both directions."""

    every: timedelta
    anchor: datetime

    def next_after(self, when: datetime) -> datetime | None:
        return self._at((when - self.anchor) // self.every + 1)

    def previous_before(self, when: datetime) -> datetime | None:
        return self._at(-((self.anchor - when) // self.every) - 1)

    def count_between(self, first: datetime, last: datetime) -> int | None:
        return (last - first) // self.every + 1

    def _at(self, number: int) -> datetime | None:
        try:
            return self.anchor + number * self.every
        except OverflowError:
            return None


@dataclass(frozen=True)
class CronPattern:
    """A cron expression in a time zone.

    The UTC offset is constant between two clock changes, so the search goes from one such period to the next. This
    handles changes of any size and in either direction, from any starting point.

    Args:
        zone: An IANA name.
        missing, repeated: The policies for clock changes. An expression that ``follows_the_clock`` ignores them: it
            skips missing times and runs repeated times twice.
    """

    cron: CronExpression
    zone: str
    missing: MissingTime
    repeated: RepeatedTime

    def next_after(self, when: datetime) -> datetime | None:
        lower = when.replace(microsecond=0)
        ahead = _CachedSearch(self.cron.next_after)
        for period in periods_from(self.zone, lower):
            is_later = period.start > lower
            if is_later and self._moves_to_start_of(period, ahead):
                return period.start
            first, until = period.bounds(self._repeated)
            origin = first - _SECOND
            if not is_later:
                origin = max(origin, to_wall(lower, period.offset))
            wall = ahead(origin)
            if wall is None:
                return None
            if wall < until:
                return to_utc(wall, period.offset)
        return None

    def previous_before(self, when: datetime) -> datetime | None:
        upper = when.replace(microsecond=0) + (_SECOND if when.microsecond else timedelta(0))
        ahead = _CachedSearch(self.cron.next_after)
        behind = _CachedSearch(self.cron.previous_before)
        for period in periods_back_from(self.zone, upper):
            first, until = period.bounds(self._repeated)
            if upper < period.end:
                until = min(until, to_wall(upper, period.offset))
            wall = behind(until)
            if wall is not None and wall >= first:
                return to_utc(wall, period.offset)
            if self._moves_to_start_of(period, ahead):
                return period.start
        return None

    def count_between(self, first: datetime, last: datetime) -> int | None:
        return None

    def describe(self, when: datetime) -> str:
        """Describe how a clock change affects an occurrence. Return an empty string if none does."""
        period = find_period(self.zone, when)
        wall = to_wall(when, period.offset)
        if when == period.start and not self.cron.matches(wall):
            missed = self._find_missing(period, self.cron.next_after)
            return f"{self._show(missed)}; runs at {wall:%H:%M}, after the clocks go forward" if missed else ""
        if wall < to_wall(period.start, period.before):
            return f"second {wall:%H:%M} of the day, after the clocks go back"
        if wall >= to_wall(period.end, period.after):
            return f"first {wall:%H:%M} of the day, before the clocks go back"
        return ""

    def describe_gap(self, first: datetime, last: datetime) -> str:
        """Describe an uneven step or a skipped time that a clock change causes between two occurrences."""
        if self.cron.steps_over_hours and find_period(self.zone, first).offset != find_period(self.zone, last).offset:
            return (
                f"{describe_seconds((last - first).total_seconds())} after the previous run because the clocks changed"
            )
        if self._missing is not MissingTime.SKIP or self.cron.follows_the_clock:
            return ""
        for period in periods_from(self.zone, first):
            if period.start >= last:
                break
            missed = self._find_missing(period, self.cron.next_after)
            if missed is not None and period.start > first:
                return f"{self._show(missed)} and is skipped"
        return ""

    @property
    def _missing(self) -> MissingTime:
        return MissingTime.SKIP if self.cron.follows_the_clock else self.missing

    @property
    def _repeated(self) -> RepeatedTime:
        return RepeatedTime.BOTH if self.cron.follows_the_clock else self.repeated

    def _moves_to_start_of(self, period: OffsetPeriod, ahead: "_CachedSearch") -> bool:
        """Return whether a matching time was skipped at the start of the period, and runs at that start instead."""
        return self._missing is MissingTime.NEXT_VALID and self._find_missing(period, ahead) is not None

    @staticmethod
    def _find_missing(period: OffsetPeriod, ahead: Callable[[datetime], datetime | None]) -> datetime | None:
        """Return the first matching local time that was skipped at the start of the period."""
        if not period.has_gap:
            return None
        wall = ahead(period.gap_start - _SECOND)
        return wall if wall is not None and wall < period.wall_start else None

    def _show(self, missed: datetime) -> str:
        pattern = "%H:%M:%S" if self.cron.has_seconds else "%H:%M"
        return f"{missed:{pattern}} does not exist on {missed:%Y-%m-%d}"


class _CachedSearch:
    """Caches the last search. Its result is valid for any starting point between that search's start and result."""

    def __init__(self, search: Callable[[datetime], datetime | None]) -> None:
        self._search = search
        self._start: datetime | None = None
        self._result: datetime | None = None

    def __call__(self, wall: datetime) -> datetime | None:
        if self._start is None or not self._is_valid_for(wall):
            self._start = wall
            self._result = self._search(wall)
        return self._result

    def _is_valid_for(self, wall: datetime) -> bool:
        assert self._start is not None
        if self._result is None:
            return False
        low, high = sorted((self._start, self._result))
        return low <= wall <= high and wall != self._result
