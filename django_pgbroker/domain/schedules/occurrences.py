"""The three patterns of a recurrence: a cron expression in a time zone, a fixed interval and a single time."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Protocol

from django_pgbroker.domain.durations import describe_seconds
from django_pgbroker.domain.schedules.cron import CronExpression
from django_pgbroker.domain.schedules.wall_time import (
    MissingTime,
    RepeatedTime,
    Stretch,
    find_stretch,
    stretches_back_from,
    stretches_from,
    to_instant,
    to_wall,
)

_SECOND = timedelta(seconds=1)


class Pattern(Protocol):
    """A set of times, without the schedule's start and end. All times are aware and in UTC."""

    def next_after(self, instant: datetime) -> datetime | None:
        """Return the first time after ``when``, if any."""
        ...

    def previous_before(self, instant: datetime) -> datetime | None:
        """Return the last time before ``when``, if any."""
        ...

    def count_between(self, first: datetime, last: datetime) -> int | None:
        """Count the times from ``first`` to ``last``, inclusive. Return ``None`` if that requires iterating."""
        ...


@dataclass(frozen=True)
class OncePattern:
    """A single time."""

    at: datetime

    def next_after(self, instant: datetime) -> datetime | None:
        return self.at if instant < self.at else None

    def previous_before(self, instant: datetime) -> datetime | None:
        return self.at if self.at < instant else None

    def count_between(self, first: datetime, last: datetime) -> int | None:
        return 1


@dataclass(frozen=True)
class IntervalPattern:
    """A fixed interval of elapsed time, counted from an anchor in both directions."""

    every: timedelta
    anchor: datetime

    def next_after(self, instant: datetime) -> datetime | None:
        return self._at((instant - self.anchor) // self.every + 1)

    def previous_before(self, instant: datetime) -> datetime | None:
        return self._at(-((self.anchor - instant) // self.every) - 1)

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

    def next_after(self, instant: datetime) -> datetime | None:
        floor = instant.replace(microsecond=0)
        ahead = _Remembered(self.cron.next_after)
        for stretch in stretches_from(self.zone, floor):
            is_later = stretch.start > floor
            if is_later and self._moves_to_start_of(stretch, ahead):
                return stretch.start
            first, until = stretch.bounds(self._repeated)
            origin = first - _SECOND
            if not is_later:
                origin = max(origin, to_wall(floor, stretch.offset))
            wall = ahead(origin)
            if wall is None:
                return None
            if wall < until:
                return to_instant(wall, stretch.offset)
        return None

    def previous_before(self, instant: datetime) -> datetime | None:
        ceiling = instant.replace(microsecond=0) + (_SECOND if instant.microsecond else timedelta(0))
        ahead = _Remembered(self.cron.next_after)
        behind = _Remembered(self.cron.previous_before)
        for stretch in stretches_back_from(self.zone, ceiling):
            first, until = stretch.bounds(self._repeated)
            if ceiling < stretch.end:
                until = min(until, to_wall(ceiling, stretch.offset))
            wall = behind(until)
            if wall is not None and wall >= first:
                return to_instant(wall, stretch.offset)
            if self._moves_to_start_of(stretch, ahead):
                return stretch.start
        return None

    def count_between(self, first: datetime, last: datetime) -> int | None:
        return None

    def describe(self, instant: datetime) -> str:
        """Describe how a clock change affects an occurrence. Return an empty string if none does."""
        stretch = find_stretch(self.zone, instant)
        wall = to_wall(instant, stretch.offset)
        if instant == stretch.start and not self.cron.matches(wall):
            missed = self._find_missing(stretch, self.cron.next_after)
            return f"{self._show(missed)}; runs at {wall:%H:%M}, after the clocks go forward" if missed else ""
        if wall < to_wall(stretch.start, stretch.before):
            return f"second {wall:%H:%M} of the day, after the clocks go back"
        if wall >= to_wall(stretch.end, stretch.after):
            return f"first {wall:%H:%M} of the day, before the clocks go back"
        return ""

    def describe_gap(self, first: datetime, last: datetime) -> str:
        """Describe an uneven step or a skipped time that a clock change causes between two occurrences."""
        if self.cron.steps_over_hours and find_stretch(self.zone, first).offset != find_stretch(self.zone, last).offset:
            return (
                f"{describe_seconds((last - first).total_seconds())} after the previous run because the clocks changed"
            )
        if self._missing is not MissingTime.SKIP or self.cron.follows_the_clock:
            return ""
        for stretch in stretches_from(self.zone, first):
            if stretch.start >= last:
                break
            missed = self._find_missing(stretch, self.cron.next_after)
            if missed is not None and stretch.start > first:
                return f"{self._show(missed)} and is skipped"
        return ""

    @property
    def _missing(self) -> MissingTime:
        return MissingTime.SKIP if self.cron.follows_the_clock else self.missing

    @property
    def _repeated(self) -> RepeatedTime:
        return RepeatedTime.BOTH if self.cron.follows_the_clock else self.repeated

    def _moves_to_start_of(self, stretch: Stretch, ahead: "_Remembered") -> bool:
        """Return whether a matching time was skipped at the start of the period, and runs at that start instead."""
        return self._missing is MissingTime.NEXT_VALID and self._find_missing(stretch, ahead) is not None

    @staticmethod
    def _find_missing(stretch: Stretch, ahead: Callable[[datetime], datetime | None]) -> datetime | None:
        """Return the first matching local time that was skipped at the start of the period."""
        if not stretch.has_gap:
            return None
        wall = ahead(stretch.gap_start - _SECOND)
        return wall if wall is not None and wall < stretch.wall_start else None

    def _show(self, missed: datetime) -> str:
        pattern = "%H:%M:%S" if self.cron.has_seconds else "%H:%M"
        return f"{missed:{pattern}} does not exist on {missed:%Y-%m-%d}"


class _Remembered:
    """Caches the last search. Its result is valid for any starting point between that search's start and result."""

    def __init__(self, ask: Callable[[datetime], datetime | None]) -> None:
        self._ask = ask
        self._asked: datetime | None = None
        self._answer: datetime | None = None

    def __call__(self, wall: datetime) -> datetime | None:
        if self._asked is None or not self._still_answers(wall):
            self._asked = wall
            self._answer = self._ask(wall)
        return self._answer

    def _still_answers(self, wall: datetime) -> bool:
        assert self._asked is not None
        if self._answer is None:
            return False
        low, high = sorted((self._asked, self._answer))
        return low <= wall <= high and wall != self._answer
