"""Convert between cron expressions and the days and time of day that people choose in a form."""

from collections.abc import Collection
from datetime import time
from typing import NamedTuple

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.cron import parse_cron
from django_pgbroker.domain.schedules.cron_fields import DAY_NAMES, Form

LAST_DAY = "L"

#: The days that every month has, as cron writes them.
MONTH_DAYS = (*map(str, range(1, 29)), LAST_DAY)

#: Monday comes first, as in ``date.weekday()``.
WEEKDAYS = (*DAY_NAMES[1:], DAY_NAMES[0])


class SimpleCron(NamedTuple):
    """One time of day, either on some of ``WEEKDAYS`` or on one of ``MONTH_DAYS``."""

    at: time
    weekdays: frozenset[str] = frozenset()
    month_day: str = ""

    @property
    def expression(self) -> str:
        return f"{self.at.minute} {self.at.hour} {self.month_day or '*'} * {_write_weekdays(self.weekdays)}"


def read_simple_cron(text: object) -> SimpleCron | None:
    """Return the days and the time of a five-field expression, or ``None`` if it is invalid or says more."""
    try:
        _, minute, hour, day, month, weekday = parse_cron(text).fields
    except InvalidSchedule:
        return None
    if len(minute.values) != 1 or len(hour.values) != 1 or not month.covers_all:
        return None
    at = time(hour.values[0], minute.values[0])
    if day.is_any and all(part.form is Form.RANGE for part in weekday.parts):
        return SimpleCron(at, weekdays=frozenset(DAY_NAMES[number] for number in weekday.values))
    month_day = day.text.upper().lstrip("0")
    return SimpleCron(at, month_day=month_day) if weekday.is_any and month_day in MONTH_DAYS else None


def _write_weekdays(weekdays: Collection[str]) -> str:
    chosen = tuple(day for day in WEEKDAYS if day in weekdays)
    if len(chosen) in {0, len(WEEKDAYS)}:
        return "*"
    return "mon-fri" if chosen == WEEKDAYS[:5] else ",".join(chosen)
