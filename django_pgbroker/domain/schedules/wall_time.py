"""Wall times and instants: where the clocks of a zone change, and what a time means that is missing or comes twice."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from functools import lru_cache
from typing import NamedTuple

from django_pgbroker.domain.schedules.time_zones import find_zone

#: Years in which occurrences are looked for.
FIRST_YEAR = 1971
LAST_YEAR = 2900

_DAY = timedelta(days=1)
_SECOND = timedelta(seconds=1)


class MissingTime(StrEnum):
    """What becomes of a wall time that the clock jumps over."""

    SKIP = "skip"  # nothing runs for it
    NEXT_VALID = "next_valid"  # it runs at the first instant after the jump, once for all that was jumped over


class RepeatedTime(StrEnum):
    """What becomes of a wall time that comes twice, for the clock goes back."""

    FIRST = "first"
    SECOND = "second"
    BOTH = "both"


class Change(NamedTuple):
    """An instant at which the clock is moved, and its offsets to UTC before and from then on."""

    at: datetime
    before: timedelta
    after: timedelta


class Stretch(NamedTuple):
    """The time between two changes, in which wall time and instant go together.

    Args:
        start: first instant.
        end: first instant of the next stretch.
        offset: wall time minus UTC.
        before: the offset of the stretch before.
        after: the offset of the next stretch.
    """

    start: datetime
    end: datetime
    offset: timedelta
    before: timedelta
    after: timedelta

    @property
    def wall_start(self) -> datetime:
        """The wall time that it begins with."""
        return to_wall(self.start, self.offset)

    @property
    def has_gap(self) -> bool:
        """Whether the clock jumped forward when it began."""
        return self.before < self.offset

    @property
    def gap_start(self) -> datetime:
        """The first wall time that was jumped over, if any was; ``wall_start`` is the first that was not."""
        return to_wall(self.start, min(self.before, self.offset))

    def bounds(self, repeated: RepeatedTime) -> tuple[datetime, datetime]:
        """The wall times of it that count: from the first of the pair to before the second."""
        first, until = self.offset, self.offset
        if repeated is RepeatedTime.FIRST:
            first = max(self.before, self.offset)
        elif repeated is RepeatedTime.SECOND:
            until = min(self.after, self.offset)
        return to_wall(self.start, first), to_wall(self.end, until)


def to_wall(instant: datetime, offset: timedelta) -> datetime:
    """The naive wall time of an instant at this offset."""
    return instant.replace(tzinfo=None) + offset


def to_instant(wall: datetime, offset: timedelta) -> datetime:
    """The instant, in UTC, of a naive wall time at this offset."""
    return (wall - offset).replace(tzinfo=UTC)


@lru_cache(maxsize=8192)
def list_changes(zone: str, year: int) -> tuple[Change, ...]:
    """The changes of a zone's clock in a year of UTC, in order.

    A quiet year has one in its middle that changes nothing. So whoever walks from stretch to stretch never looks for an
    end that is not there, and what lies near a true change is not cut off from it.
    """
    tz = find_zone(zone)

    def offset_at(instant: datetime) -> timedelta:
        offset = instant.astimezone(tz).utcoffset()
        assert offset is not None
        return offset

    found = []
    known = datetime(year, 1, 1, tzinfo=UTC) - _SECOND
    last = datetime(year + 1, 1, 1, tzinfo=UTC) - _SECOND
    offset = offset_at(known)
    while known < last:
        # a day at a time: since 1970 two changes of a zone have always been days apart
        changed = min(known + _DAY, last)
        next_known, next_offset = changed, offset_at(changed)
        if next_offset != offset:
            while changed - known > _SECOND:
                middle = known + timedelta(seconds=(changed - known) // (2 * _SECOND))
                known, changed = (middle, changed) if offset_at(middle) == offset else (known, middle)
            found.append(Change(changed, offset, next_offset))
        known, offset = next_known, next_offset
    return tuple(found) or (Change(datetime(year, 7, 1, tzinfo=UTC), offset, offset),)


def stretches_from(zone: str, instant: datetime) -> Iterator[Stretch]:
    """The stretch of ``instant`` and all that follow."""
    year = _clamp(instant.year)
    known = [*list_changes(zone, year - 1), *list_changes(zone, year)]
    position = max(bisect_right(known, instant, key=lambda change: change.at), 1)
    opened = known[position - 1]
    later = known[position:]
    while year < LAST_YEAR:
        for closed in later:
            yield Stretch(opened.at, closed.at, opened.after, opened.before, closed.after)
            opened = closed
        year += 1
        later = list(list_changes(zone, year))


def stretches_back_from(zone: str, instant: datetime) -> Iterator[Stretch]:
    """The stretch that holds what is just before ``instant``, and all before that, the latest first."""
    year = _clamp(instant.year)
    known = [*list_changes(zone, year), *list_changes(zone, year + 1)]
    position = min(bisect_left(known, instant, key=lambda change: change.at), len(known) - 1)
    closed = known[position]
    earlier = known[:position]
    while year > FIRST_YEAR:
        for opened in reversed(earlier):
            yield Stretch(opened.at, closed.at, opened.after, opened.before, closed.after)
            closed = opened
        year -= 1
        earlier = list(list_changes(zone, year))


def find_stretch(zone: str, instant: datetime) -> Stretch:
    """The stretch of an instant."""
    return next(stretches_from(zone, instant))


def resolve(wall: datetime, zone: str, missing: MissingTime, repeated: RepeatedTime) -> tuple[datetime, ...]:
    """The instants, in UTC, that a naive wall time has in a zone under these policies: none, one or two."""
    found: list[datetime] = []
    for stretch in stretches_from(zone, wall.replace(tzinfo=UTC) - 2 * _DAY):
        if stretch.gap_start > wall + 3 * _DAY:
            break
        if stretch.gap_start <= wall < stretch.wall_start:
            found += [stretch.start] if missing is MissingTime.NEXT_VALID else []
        first, until = stretch.bounds(repeated)
        if first <= wall < until:
            found.append(to_instant(wall, stretch.offset))
    return tuple(found)


def _clamp(year: int) -> int:
    return min(max(year, FIRST_YEAR), LAST_YEAR - 1)
