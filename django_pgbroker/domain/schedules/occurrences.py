"""The three patterns of a recurrence: cron in a zone, a fixed interval, one instant. Read by ``domain.recurrence``."""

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
    """A set of instants, without an end of its own. All instants are aware, in UTC."""

    def next_after(self, instant: datetime) -> datetime | None:
        """The first of them after ``instant``."""
        ...

    def previous_before(self, instant: datetime) -> datetime | None:
        """The last of them before ``instant``."""
        ...

    def count_between(self, first: datetime, last: datetime) -> int | None:
        """How many there are from ``first`` to ``last``, both among them; None where only walking would tell."""
        ...


@dataclass(frozen=True)
class OncePattern:
    """One instant."""

    at: datetime

    def next_after(self, instant: datetime) -> datetime | None:
        """See ``Pattern``."""
        return self.at if instant < self.at else None

    def previous_before(self, instant: datetime) -> datetime | None:
        """See ``Pattern``."""
        return self.at if self.at < instant else None

    def count_between(self, first: datetime, last: datetime) -> int | None:
        """See ``Pattern``."""
        return 1


@dataclass(frozen=True)
class IntervalPattern:
    """Every so often in elapsed time, counted from an anchor in both directions."""

    every: timedelta
    anchor: datetime

    def next_after(self, instant: datetime) -> datetime | None:
        """See ``Pattern``."""
        return self._at((instant - self.anchor) // self.every + 1)

    def previous_before(self, instant: datetime) -> datetime | None:
        """See ``Pattern``."""
        return self._at(-((self.anchor - instant) // self.every) - 1)

    def count_between(self, first: datetime, last: datetime) -> int | None:
        """See ``Pattern``."""
        return (last - first) // self.every + 1

    def _at(self, number: int) -> datetime | None:
        try:
            return self.anchor + number * self.every
        except OverflowError:
            return None


@dataclass(frozen=True)
class CronPattern:
    """The wall times of an expression in a zone, as instants.

    Between two changes of the clock wall time and instant go together, so the walk goes from stretch to stretch and is
    right after a change of any size, in either direction, from wherever it begins.

    Args:
        cron: the expression.
        zone: IANA name.
        missing: policy; one that follows the clock skips whatever is said here.
        repeated: policy; one that follows the clock runs both times.
    """

    cron: CronExpression
    zone: str
    missing: MissingTime
    repeated: RepeatedTime

    def next_after(self, instant: datetime) -> datetime | None:
        """See ``Pattern``."""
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
        """See ``Pattern``."""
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
        """See ``Pattern``."""
        return None

    def describe(self, instant: datetime) -> str:
        """What the clock does at an occurrence, in words; empty where it does nothing."""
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
        """What a change of the clock does between two occurrences, in words: an uneven step, or a skipped time."""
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
        """Whether a time was jumped over when the stretch began, and runs at its start instead."""
        return self._missing is MissingTime.NEXT_VALID and self._find_missing(stretch, ahead) is not None

    @staticmethod
    def _find_missing(stretch: Stretch, ahead: Callable[[datetime], datetime | None]) -> datetime | None:
        """The first wall time of the expression that was jumped over when the stretch began."""
        if not stretch.has_gap:
            return None
        wall = ahead(stretch.gap_start - _SECOND)
        return wall if wall is not None and wall < stretch.wall_start else None

    def _show(self, missed: datetime) -> str:
        pattern = "%H:%M:%S" if self.cron.has_seconds else "%H:%M"
        return f"{missed:{pattern}} does not exist on {missed:%Y-%m-%d}"


class _Remembered:
    """The last answer of a walk, which serves for every question between that question and its answer."""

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
