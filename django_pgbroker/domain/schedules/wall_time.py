"""Convert between local (wall-clock) time and UTC across clock changes, when a time can be missing or repeated."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from functools import lru_cache
from typing import NamedTuple

from django_pgbroker.domain.schedules.time_zones import find_zone

#: The range of years that is searched for occurrences.
FIRST_YEAR = 1971
LAST_YEAR = 2900

_DAY = timedelta(days=1)
_SECOND = timedelta(seconds=1)


class MissingTime(StrEnum):
    """How to handle a local time that is skipped when the clocks go forward."""

    SKIP = "skip"  # Don't run.
    NEXT_VALID = "next_valid"  # Run once at the first valid time, for all skipped times together.


class RepeatedTime(StrEnum):
    """How to handle a local time that occurs twice when the clocks go back."""

    FIRST = "first"
    SECOND = "second"
    BOTH = "both"


class ClockChange(NamedTuple):
    """The time of a clock change, and the UTC offsets before and after it."""

    at: datetime
    before: timedelta
    after: timedelta


class OffsetPeriod(NamedTuple):
    """The period between two clock changes, during which the UTC offset is constant.

    Args:
        start, end: In UTC. The end is the start of the next period.
        offset: Local time minus UTC.
        before, after: The offsets of the previous and the next period.
    """

    start: datetime
    end: datetime
    offset: timedelta
    before: timedelta
    after: timedelta

    @property
    def wall_start(self) -> datetime:
        """The local time at the start of the period."""
        return to_wall(self.start, self.offset)

    @property
    def has_gap(self) -> bool:
        """Whether the clocks went forward at the start of the period."""
        return self.before < self.offset

    @property
    def gap_start(self) -> datetime:
        """The first local time that was skipped, if any. The gap ends at ``wall_start``."""
        return to_wall(self.start, min(self.before, self.offset))

    def bounds(self, repeated: RepeatedTime) -> tuple[datetime, datetime]:
        """Return the inclusive start and exclusive end of the local times that count under this policy."""
        first, until = self.offset, self.offset
        if repeated is RepeatedTime.FIRST:
            first = max(self.before, self.offset)
        elif repeated is RepeatedTime.SECOND:
            until = min(self.after, self.offset)
        return to_wall(self.start, first), to_wall(self.end, until)


def to_wall(when: datetime, offset: timedelta) -> datetime:
    """Convert a UTC time to naive local time."""
    return when.replace(tzinfo=None) + offset


def to_utc(wall: datetime, offset: timedelta) -> datetime:
    """Convert a naive local time to UTC."""
    return (wall - offset).replace(tzinfo=UTC)


@lru_cache(maxsize=8192)
def list_changes(zone: str, year: int) -> tuple[ClockChange, ...]:
    """Return a zone's clock changes in a UTC year, in order.

    A year without changes gets a no-op change on 1 July. Every period then has an end, and no artificial boundary falls
    near a real change.
    """
    tz = find_zone(zone)

    def offset_at(when: datetime) -> timedelta:
        offset = when.astimezone(tz).utcoffset()
        assert offset is not None
        return offset

    found = []
    known = datetime(year, 1, 1, tzinfo=UTC) - _SECOND
    last = datetime(year + 1, 1, 1, tzinfo=UTC) - _SECOND
    offset = offset_at(known)
    while known < last:
        # Search one day at a time. Since 1970, a zone's changes have always been days apart.
        changed = min(known + _DAY, last)
        next_known, next_offset = changed, offset_at(changed)
        if next_offset != offset:
            while changed - known > _SECOND:
                middle = known + timedelta(seconds=(changed - known) // (2 * _SECOND))
                known, changed = (middle, changed) if offset_at(middle) == offset else (known, middle)
            found.append(ClockChange(changed, offset, next_offset))
        known, offset = next_known, next_offset
    return tuple(found) or (ClockChange(datetime(year, 7, 1, tzinfo=UTC), offset, offset),)


def periods_from(zone: str, when: datetime) -> Iterator[OffsetPeriod]:
    """Yield the period that contains ``when``, and all later ones."""
    year = _clamp(when.year)
    known = [*list_changes(zone, year - 1), *list_changes(zone, year)]
    position = max(bisect_right(known, when, key=lambda change: change.at), 1)
    opened = known[position - 1]
    later = known[position:]
    while year < LAST_YEAR:
        for closed in later:
            yield OffsetPeriod(opened.at, closed.at, opened.after, opened.before, closed.after)
            opened = closed
        year += 1
        later = list(list_changes(zone, year))


def periods_back_from(zone: str, when: datetime) -> Iterator[OffsetPeriod]:
    """Yield the period just before ``when``, and all earlier ones, latest first."""
    year = _clamp(when.year)
    known = [*list_changes(zone, year), *list_changes(zone, year + 1)]
    position = min(bisect_left(known, when, key=lambda change: change.at), len(known) - 1)
    closed = known[position]
    earlier = known[:position]
    while year > FIRST_YEAR:
        for opened in reversed(earlier):
            yield OffsetPeriod(opened.at, closed.at, opened.after, opened.before, closed.after)
            closed = opened
        year -= 1
        earlier = list(list_changes(zone, year))


def find_period(zone: str, when: datetime) -> OffsetPeriod:
    """Return the period that contains ``when``."""
    return next(periods_from(zone, when))


def resolve(wall: datetime, zone: str, missing: MissingTime, repeated: RepeatedTime) -> tuple[datetime, ...]:
    """Return the zero, one or two UTC times for a naive local time under these policies."""
    found: list[datetime] = []
    for period in periods_from(zone, wall.replace(tzinfo=UTC) - 2 * _DAY):
        if period.gap_start > wall + 3 * _DAY:
            break
        if period.gap_start <= wall < period.wall_start:
            found += [period.start] if missing is MissingTime.NEXT_VALID else []
        first, until = period.bounds(repeated)
        if first <= wall < until:
            found.append(to_utc(wall, period.offset))
    return tuple(found)


def _clamp(year: int) -> int:
    return min(max(year, FIRST_YEAR), LAST_YEAR - 1)
