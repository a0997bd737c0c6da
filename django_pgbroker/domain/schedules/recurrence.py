"""The timing of a schedule: a cron expression, an interval or a single time, with its time zone, start and end."""

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import islice, takewhile
from typing import NamedTuple

from django_pgbroker.domain.errors import InvalidSchedule, show_value
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.schedules.cron import DayRule, parse_cron
from django_pgbroker.domain.schedules.patterns import CronPattern, IntervalPattern, OncePattern, Pattern
from django_pgbroker.domain.schedules.time_zones import find_zone
from django_pgbroker.domain.schedules.wall_time import FIRST_YEAR, LAST_YEAR, MissingTime, RepeatedTime
from django_pgbroker.domain.validation import ProjectTime, read_schedule_choice

MIN_INTERVAL = timedelta(seconds=1)
MAX_INTERVAL = timedelta(days=3660)
MAX_JITTER = timedelta(days=1)
MAX_LISTED = 1000

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_TICK = timedelta(microseconds=1)
_MILLISECOND = timedelta(milliseconds=1)


class Occurrence(NamedTuple):
    """An occurrence in a preview.

    Args:
        instant: The time in UTC.
        local: The time in the schedule's zone.
        note: The effect of a clock change, or an empty string.
    """

    instant: datetime
    local: datetime
    note: str


@dataclass(frozen=True, kw_only=True)
class Recurrence:
    """The times at which a schedule is due. Exactly one of ``cron``, ``every`` and ``at`` must be given.

    Args:
        zone: The IANA name of a location, or ``UTC``.
        cron: An expression in the dialect of docs/reference/options.md.
        every: An interval of elapsed time, from 1 second to 10 years.
        at: An aware datetime.
        has_seconds: Whether the expression starts with a field for seconds.
        day_rule: Whether ``either`` or ``both`` of the day of month and the day of week must match.
        missing: The policy for a local time that doesn't exist: ``next_valid`` or ``skip``.
        repeated: The policy for a local time that occurs twice: ``first``, ``second`` or ``both``.
        anchor: The time that the interval is counted from. Defaults to ``start``, or else to 1970 in UTC.
        start, end: Aware datetimes. The start is inclusive and the end is exclusive.
        jitter: The maximum delay between an occurrence and its job, up to 1 day.

    Raises:
        InvalidSchedule: An option is missing, invalid or conflicts with another.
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
            object.__setattr__(self, name, read_schedule_choice(name, getattr(self, name), kind))
        if not isinstance(self.has_seconds, bool):
            raise InvalidSchedule("has_seconds", f"Expected True or False, got {show_value(self.has_seconds)}.")
        for name in ("at", "anchor", "start", "end"):
            object.__setattr__(self, name, _check_time(name, getattr(self, name), self.zone))
        if self.start is not None and self.end is not None and self.end <= self.start:
            raise InvalidSchedule("end", f"The end ({self.end}) must be later than the start ({self.start}).")
        check_duration("jitter", self.jitter, timedelta(0), MAX_JITTER)
        object.__setattr__(self, "_pattern", self._make_pattern())

    def next_after(self, when: datetime) -> datetime | None:
        """Return the first occurrence after ``when``, if any. The result doesn't depend on earlier runs."""
        when = _to_utc(when)
        if self.start is not None and when < self.start:
            when = self.start - _TICK
        found = self.pattern.next_after(when)
        return None if found is None or (self.end is not None and found >= self.end) else found

    def previous_before(self, when: datetime) -> datetime | None:
        """Return the last occurrence before ``when``, if any."""
        when = _to_utc(when)
        if self.end is not None and when > self.end:
            when = self.end
        found = self.pattern.previous_before(when)
        return None if found is None or (self.start is not None and found < self.start) else found

    def matches(self, when: datetime) -> bool:
        """Return whether ``when`` is an occurrence."""
        return self.next_after(when - _TICK) == when

    def walk_from(self, when: datetime) -> Iterator[datetime]:
        """Yield the occurrences after ``when``, possibly forever."""
        found = self.next_after(when)
        while found is not None:
            yield found
            found = self.next_after(found)

    def walk_back_from(self, when: datetime) -> Iterator[datetime]:
        """Yield the occurrences before ``when``, latest first."""
        found = self.previous_before(when)
        while found is not None:
            yield found
            found = self.previous_before(found)

    def list_next(self, when: datetime, count: int) -> list[datetime]:
        """Return up to ``count`` occurrences after ``when``, in order and at most 1,000."""
        return list(islice(self.walk_from(when), min(count, MAX_LISTED)))

    def list_previous(self, when: datetime, count: int) -> list[datetime]:
        """Return up to ``count`` occurrences before ``when``, in order and at most 1,000."""
        return list(islice(self.walk_back_from(when), min(count, MAX_LISTED)))[::-1]

    def list_between(self, first: datetime, last: datetime, limit: int = MAX_LISTED) -> list[datetime]:
        """Return the first ``limit`` occurrences, at most 1,000, from ``first`` up to but not including ``last``."""
        following = islice(self.walk_from(first - _TICK), min(limit, MAX_LISTED))
        return list(takewhile(lambda each: each < last, following))

    def count_between(self, first: datetime, last: datetime, limit: int = MAX_LISTED) -> tuple[int, bool]:
        """Return the number of occurrences from ``first`` to ``last``, inclusive, and whether it is exact.

        An interval is counted by division. A cron expression is iterated, up to ``limit`` occurrences.
        """
        count = self.pattern.count_between(first, last)
        if count is not None:
            return count, True
        count = 1
        for each in self.walk_from(first):
            if each > last:
                break
            if count == limit:
                return count, False
            count += 1
        return count, True

    def describe(self, times: list[datetime]) -> list[Occurrence]:
        """Add local times and notes about clock changes to consecutive occurrences."""
        zone = find_zone(self.zone)
        pattern = self.pattern
        described = []
        before: datetime | None = None
        for each in times:
            notes: list[str] = []
            if isinstance(pattern, CronPattern):
                notes = [pattern.describe_gap(before, each) if before else "", pattern.describe(each)]
            described.append(Occurrence(each, each.astimezone(zone), "; ".join(note for note in notes if note)))
            before = each
        return described

    def preview(self, now: datetime, count: int = 10) -> tuple[list[Occurrence], list[Occurrence]]:
        """Return the last ``count`` occurrences up to ``now``, and the next ``count``. Both lists are in order."""
        past, upcoming = self.list_previous(now + _TICK, count), self.list_next(now, count)
        described = self.describe([*past, *upcoming])
        return described[: len(past)], described[len(past) :]

    def delay_of(self, occurrence: datetime, key: str) -> timedelta:
        """Return an occurrence's jitter delay. It is deterministic, and ``key`` makes it differ between schedules."""
        seed = f"{key}\0{occurrence.astimezone(UTC).isoformat()}".encode()
        number = int.from_bytes(hashlib.sha256(seed).digest()[:8])
        return number % (self.jitter // _MILLISECOND + 1) * _MILLISECOND

    @property
    def pattern(self) -> Pattern:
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
            check_duration("every", self.every, MIN_INTERVAL, MAX_INTERVAL)
            return IntervalPattern(self.every, self.anchor or self.start or _EPOCH)
        if self.at is not None:
            if self.start is not None or self.end is not None:
                raise InvalidSchedule("at", "A schedule that runs once cannot have a start or an end. Remove them.")
            return OncePattern(self.at)
        expression = parse_cron(self.cron, has_seconds=self.has_seconds, day_rule=self.day_rule)
        return CronPattern(expression, self.zone, self.missing, self.repeated)


def _to_utc(when: datetime) -> datetime:
    if when.utcoffset() is None:
        raise ValueError(f"Expected an aware datetime, but {when} has no time zone.")
    return when.astimezone(UTC)


def _check_time(name: str, value: object, zone: str) -> datetime | None:
    if value is None:
        return None
    if not isinstance(value, datetime):
        raise InvalidSchedule(name, f"Expected a datetime, got {show_value(value)}.")
    value = ProjectTime.localize(value)
    if value.utcoffset() is None:
        # Don't assume the schedule's zone, because a local time can be missing or ambiguous.
        suggestion = value.replace(tzinfo=find_zone(zone)).isoformat()
        raise InvalidSchedule(
            name, f"{value.isoformat()} has no time zone. For that time in {zone}, use '{suggestion}'."
        )
    if not FIRST_YEAR <= value.year < LAST_YEAR:
        raise InvalidSchedule(name, f"The year must be between {FIRST_YEAR} and {LAST_YEAR - 1}, got {value}.")
    return value.astimezone(UTC)


def check_duration(name: str, value: object, minimum: timedelta, maximum: timedelta) -> None:
    """Raise ``InvalidSchedule`` unless the option ``name`` is a timedelta within these bounds."""
    if not isinstance(value, timedelta) or not minimum <= value <= maximum:
        raise InvalidSchedule(
            name,
            f"Expected a duration between {counted(minimum.seconds, 'second')} and {counted(maximum.days, 'day')}, "
            f"got {show_value(value)}.",
        )
