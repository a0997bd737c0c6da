"""When a schedule is due: a cron expression, an interval or one instant, in a zone, with its policies and bounds."""

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import NamedTuple

from django_pgbroker.domain.errors import InvalidSchedule, show_value
from django_pgbroker.domain.plurals import counted
from django_pgbroker.domain.schedules.choices import read_choice
from django_pgbroker.domain.schedules.cron import DayRule, parse_cron
from django_pgbroker.domain.schedules.occurrences import CronPattern, IntervalPattern, OncePattern, Pattern
from django_pgbroker.domain.schedules.time_zones import find_zone
from django_pgbroker.domain.schedules.wall_time import FIRST_YEAR, LAST_YEAR, MissingTime, RepeatedTime

MIN_INTERVAL = timedelta(seconds=1)
MAX_INTERVAL = timedelta(days=3660)
MAX_JITTER = timedelta(days=1)
MAX_LISTED = 1000

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_TICK = timedelta(microseconds=1)
_MILLISECOND = timedelta(milliseconds=1)


class Occurrence(NamedTuple):
    """A due instant, as a preview shows it.

    Args:
        instant: in UTC.
        local: the same in the schedule's zone.
        note: what the clock does there; empty where it does nothing.
    """

    instant: datetime
    local: datetime
    note: str


@dataclass(frozen=True, kw_only=True)
class Recurrence:
    """The instants at which a schedule is due. Exactly one of ``cron``, ``every`` and ``at`` is given.

    Args:
        zone: IANA name of a place, or ``UTC``.
        cron: an expression; docs/reference/schedules.md has the dialect.
        every: an interval of elapsed time, from a second to ten years.
        at: one aware instant.
        has_seconds: whether the expression has a field for seconds, which comes first.
        day_rule: what day of month and day of week mean together: ``either`` or ``both``.
        missing: what becomes of a wall time that does not exist: ``next_valid`` or ``skip``.
        repeated: which of a wall time that comes twice runs: ``first``, ``second`` or ``both``.
        anchor: an aware instant that the interval is counted from; without one ``start``, or the year 1970 in UTC.
        start: the first instant that counts; aware.
        end: the first instant that counts no more; aware.
        jitter: how much later than its occurrence a job may be due, up to a day.

    Raises:
        InvalidSchedule: something is missing, impossible or contradicts another; the error names the field.
    """

    zone: str
    cron: str | None = None
    every: timedelta | None = None
    at: datetime | None = None
    has_seconds: bool = False
    day_rule: DayRule = DayRule.EITHER
    missing: MissingTime = MissingTime.NEXT_VALID
    repeated: RepeatedTime = RepeatedTime.FIRST
    anchor: datetime | None = None
    start: datetime | None = None
    end: datetime | None = None
    jitter: timedelta = timedelta(0)

    def __post_init__(self) -> None:
        find_zone(self.zone)
        for name, kind in (("day_rule", DayRule), ("missing", MissingTime), ("repeated", RepeatedTime)):
            object.__setattr__(self, name, read_choice(name, getattr(self, name), kind))
        if not isinstance(self.has_seconds, bool):
            raise InvalidSchedule("has_seconds", f"Expected True or False, got {show_value(self.has_seconds)}.")
        for name in ("at", "anchor", "start", "end"):
            object.__setattr__(self, name, _check_instant(name, getattr(self, name), self.zone))
        if self.start is not None and self.end is not None and self.end <= self.start:
            raise InvalidSchedule("end", f"The end ({self.end}) must be later than the start ({self.start}).")
        _check_span("jitter", self.jitter, timedelta(0), MAX_JITTER)
        object.__setattr__(self, "_pattern", self._make_pattern())

    def next_after(self, instant: datetime) -> datetime | None:
        """The first occurrence after ``instant``; None when there is none any more.

        Whatever happened before ``instant`` has no say: a changed schedule begins from where it is asked.
        """
        instant = _to_utc(instant)
        if self.start is not None and instant < self.start:
            instant = self.start - _TICK
        found = self.pattern.next_after(instant)
        return None if found is None or (self.end is not None and found >= self.end) else found

    def previous_before(self, instant: datetime) -> datetime | None:
        """The last occurrence before ``instant``; None when there was none."""
        instant = _to_utc(instant)
        if self.end is not None and instant > self.end:
            instant = self.end
        found = self.pattern.previous_before(instant)
        return None if found is None or (self.start is not None and found < self.start) else found

    def matches(self, instant: datetime) -> bool:
        """Whether ``instant`` is an occurrence."""
        return self.next_after(instant - _TICK) == instant

    def walk_from(self, instant: datetime) -> Iterator[datetime]:
        """All occurrences after ``instant``, which may never end."""
        found = self.next_after(instant)
        while found is not None:
            yield found
            found = self.next_after(found)

    def walk_back_from(self, instant: datetime) -> Iterator[datetime]:
        """All occurrences before ``instant``, the latest first."""
        found = self.previous_before(instant)
        while found is not None:
            yield found
            found = self.previous_before(found)

    def list_next(self, instant: datetime, count: int) -> list[datetime]:
        """Up to ``count`` occurrences after ``instant``, in order; 1,000 at most."""
        return list(islice(self.walk_from(instant), min(count, MAX_LISTED)))

    def list_previous(self, instant: datetime, count: int) -> list[datetime]:
        """Up to ``count`` occurrences before ``instant``, in order; 1,000 at most."""
        return list(islice(self.walk_back_from(instant), min(count, MAX_LISTED)))[::-1]

    def list_between(self, first: datetime, last: datetime, limit: int = MAX_LISTED) -> list[datetime]:
        """The occurrences from ``first`` to before ``last``, the earliest ``limit`` of them; 1,000 at most."""
        found = []
        for each in islice(self.walk_from(first - _TICK), min(limit, MAX_LISTED)):
            if each >= last:
                break
            found.append(each)
        return found

    def count_between(self, first: datetime, last: datetime, most: int = MAX_LISTED) -> tuple[int, bool]:
        """How many occurrences there are from one occurrence to another, and whether that is exact.

        An interval is counted by division. A cron expression is walked, to ``most`` of them.
        """
        count = self.pattern.count_between(first, last)
        if count is not None:
            return count, True
        count = 1
        for each in self.walk_from(first):
            if each > last:
                break
            if count == most:
                return count, False
            count += 1
        return count, True

    def describe(self, instants: list[datetime]) -> list[Occurrence]:
        """Consecutive occurrences with their local times and what the clock does there."""
        zone = find_zone(self.zone)
        pattern = self.pattern
        described = []
        before: datetime | None = None
        for each in instants:
            notes: list[str] = []
            if isinstance(pattern, CronPattern):
                notes = [pattern.describe_gap(before, each) if before else "", pattern.describe(each)]
            described.append(Occurrence(each, each.astimezone(zone), "; ".join(note for note in notes if note)))
            before = each
        return described

    def preview(self, now: datetime, count: int = 10) -> tuple[list[Occurrence], list[Occurrence]]:
        """The last ``count`` occurrences up to ``now`` and the next ones, each in order, as a page shows them."""
        past, to_come = self.list_previous(now + _TICK, count), self.list_next(now, count)
        described = self.describe([*past, *to_come])
        return described[: len(past)], described[len(past) :]

    def delay_of(self, occurrence: datetime, key: str) -> timedelta:
        """How much later than its occurrence a job is due: the same each time it is asked, up to ``jitter``.

        Args:
            occurrence: the due instant.
            key: what tells schedules apart, so that those of one minute are spread.
        """
        seed = f"{key}\0{occurrence.astimezone(UTC).isoformat()}".encode()
        number = int.from_bytes(hashlib.sha256(seed).digest()[:8])
        return number % (self.jitter // _MILLISECOND + 1) * _MILLISECOND

    @property
    def pattern(self) -> Pattern:
        """What walks its instants."""
        pattern: Pattern = self.__dict__["_pattern"]
        return pattern

    def _make_pattern(self) -> Pattern:
        given = [name for name in ("cron", "every", "at") if getattr(self, name) is not None]
        if len(given) != 1:
            raise InvalidSchedule(
                "cron, every, at", f"Exactly one of cron, every and at is required, got {len(given)}."
            )
        if self.anchor is not None and self.every is None:
            raise InvalidSchedule("anchor", "An anchor only applies to an interval. Remove it or set 'every'.")
        if self.every is not None:
            _check_span("every", self.every, MIN_INTERVAL, MAX_INTERVAL)
            return IntervalPattern(self.every, self.anchor or self.start or _EPOCH)
        if self.at is not None:
            if self.start is not None or self.end is not None:
                raise InvalidSchedule("at", "A schedule that runs once cannot have a start or an end. Remove them.")
            return OncePattern(self.at)
        expression = parse_cron(self.cron, has_seconds=self.has_seconds, day_rule=self.day_rule)
        return CronPattern(expression, self.zone, self.missing, self.repeated)


def _to_utc(instant: datetime) -> datetime:
    if instant.utcoffset() is None:
        raise ValueError(f"Expected an aware datetime, but {instant} has no time zone.")
    return instant.astimezone(UTC)


def _check_instant(name: str, value: object, zone: str) -> datetime | None:
    if value is None:
        return None
    if not isinstance(value, datetime):
        raise InvalidSchedule(name, f"Expected an aware datetime, got {show_value(value)}.")
    if value.utcoffset() is None:
        # not taken in silence: a wall time may be missing, or come twice
        meant = value.replace(tzinfo=find_zone(zone)).isoformat()
        raise InvalidSchedule(name, f"{value.isoformat()} has no time zone. For that time in {zone}, use '{meant}'.")
    if not FIRST_YEAR <= value.year < LAST_YEAR:
        raise InvalidSchedule(name, f"The year must be between {FIRST_YEAR} and {LAST_YEAR - 1}, got {value}.")
    return value.astimezone(UTC)


def _check_span(name: str, value: object, shortest: timedelta, longest: timedelta) -> None:
    if not isinstance(value, timedelta) or not shortest <= value <= longest:
        raise InvalidSchedule(
            name,
            f"Expected a duration between {counted(shortest.seconds, 'second')} and {counted(longest.days, 'day')}, "
            f"got {show_value(value)}.",
        )
