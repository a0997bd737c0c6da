"""A slow, simple reference implementation of cron that shares no code with the package.

It checks every date in a range, builds the local times of the matching dates, and converts each one with a round trip
through zoneinfo. It never searches ahead, so it can't skip an occurrence.
"""

import calendar
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

MONTHS = {name.lower(): number for number, name in enumerate(calendar.month_abbr) if name}
WEEKDAYS = {"sun": 0, "mon": 1, "tue": 2, "wed": 3, "thu": 4, "fri": 5, "sat": 6}


def numbers(text: str, lowest: int, highest: int, names: dict[str, int] | None = None) -> set[int]:
    """Return the plain numbers in a field. The callers handle ``L``, ``W`` and ``#``."""
    found: set[int] = set()
    for item in text.lower().split(","):
        span, _, step = item.partition("/")
        for name, number in (names or {}).items():
            is_last_sunday = name == "sun" and span.endswith("-sun")
            span = span.replace("-sun", "-7") if is_last_sunday else span.replace(name, str(number))
        if span in {"*", "?"}:
            ends = [lowest, highest]
        else:
            ends = [int(end) for end in span.split("-")] if all(end.isdigit() for end in span.split("-")) else []
            if len(ends) == 1:
                ends = [ends[0], highest if step else ends[0]]
        if ends:
            found.update(range(ends[0], ends[1] + 1, int(step or 1)))
    return found


@dataclass
class ReferenceCron:
    """A cron expression in a time zone."""

    text: str
    zone: str
    missing: str = "next_valid"
    repeated: str = "first"
    day_rule: str = "either"
    has_seconds: bool = False

    def __post_init__(self) -> None:
        second, minute, hour, self.days, month, self.weekdays = (
            self.text.lower().split() if self.has_seconds else ["0", *self.text.lower().split()]
        )
        self.times = [
            timedelta(hours=h, minutes=m, seconds=s)
            for h in sorted(numbers(hour, 0, 23))
            for m in sorted(numbers(minute, 0, 59))
            for s in sorted(numbers(second, 0, 59))
        ]
        self.months = numbers(month, 1, 12, MONTHS)
        self.tz = ZoneInfo(self.zone)
        if hour == "*" or (hour[:2] == "*/" and hour[2:].isdigit()):
            self.missing, self.repeated = "skip", "both"

    def has_day(self, day: date) -> bool:
        if day.month not in self.months:
            return False
        by_month, by_week = self._fits_month(day), self._fits_week(day)
        if self.days in {"*", "?"} or self.weekdays in {"*", "?"} or self.day_rule == "both":
            return by_month and by_week
        return by_month or by_week

    def _fits_month(self, day: date) -> bool:
        length = calendar.monthrange(day.year, day.month)[1]
        for item in self.days.split(","):
            if item == "l" and day.day == length:
                return True
            if item.endswith("w") and day == self._nearest_weekday(
                day.replace(day=min(int(item[:-1]), length)), length
            ):
                return True
        return day.day in numbers(self.days, 1, 31)

    @staticmethod
    def _nearest_weekday(day: date, length: int) -> date:
        nearby = [day.replace(day=each) for each in range(max(1, day.day - 2), min(length, day.day + 2) + 1)]
        return min((each for each in nearby if each.isoweekday() <= 5), key=lambda each: abs(each - day))

    def _fits_week(self, day: date) -> bool:
        weekday = day.isoweekday() % 7
        length = calendar.monthrange(day.year, day.month)[1]
        for item in self.weekdays.split(","):
            name, is_nth, nth = item.partition("#")
            if is_nth and self._weekday(name) == weekday and (day.day + 6) // 7 == int(nth):
                return True
            if item.startswith("l") and self._weekday(item[1:]) == weekday and day.day > length - 7:
                return True
        return weekday in {number % 7 for number in numbers(self.weekdays, 0, 6, WEEKDAYS)}

    @staticmethod
    def _weekday(text: str) -> int:
        return WEEKDAYS[text] if text in WEEKDAYS else int(text) % 7

    def resolve_local_time(self, wall: datetime) -> set[datetime]:
        """Return the UTC times that a local time maps to under the ``missing`` and ``repeated`` policies."""
        found = []
        for fold in (0, 1):
            instant = wall.replace(tzinfo=self.tz, fold=fold).astimezone(UTC)
            if instant.astimezone(self.tz).replace(tzinfo=None) == wall and instant not in found:
                found.append(instant)
        if not found:
            return set() if self.missing == "skip" else {self._end_of_gap(wall)}
        found.sort()
        return {"first": set(found[:1]), "second": set(found[-1:]), "both": set(found)}[self.repeated]

    def _end_of_gap(self, wall: datetime) -> datetime:
        """Find the time at which the clock jumps over ``wall``, to the second, by binary search."""
        low = wall.replace(tzinfo=self.tz, fold=1).astimezone(UTC)
        high = wall.replace(tzinfo=self.tz, fold=0).astimezone(UTC)
        before = low.astimezone(self.tz).utcoffset()
        while high - low > timedelta(seconds=1):
            middle = low + timedelta(seconds=(high - low) // timedelta(seconds=2))
            low, high = (middle, high) if middle.astimezone(self.tz).utcoffset() == before else (low, middle)
        return high

    def between(self, first: datetime, last: datetime) -> list[datetime]:
        """Return all occurrences from ``first`` (inclusive) to ``last`` (exclusive)."""
        found: set[datetime] = set()
        day = first.date() - timedelta(days=2)
        while day <= last.date() + timedelta(days=2):
            if self.has_day(day):
                midnight = datetime(day.year, day.month, day.day)
                for time in self.times:
                    found |= self.resolve_local_time(midnight + time)
            day += timedelta(days=1)
        return sorted(each for each in found if first <= each < last)
