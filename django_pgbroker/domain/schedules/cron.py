"""Parse cron expressions in a strict dialect, and find their times with croniter. All times here are naive."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import StrEnum
from functools import lru_cache
from itertools import product
from typing import Final

from croniter import CroniterBadDateError, croniter

from django_pgbroker.domain.errors import InvalidSchedule, show_value
from django_pgbroker.domain.schedules.cron_fields import (
    DAY_OF_MONTH,
    DAY_OF_WEEK,
    HOUR,
    MINUTE,
    MONTH,
    SECOND,
    Field,
    Form,
    read_field,
)
from django_pgbroker.domain.validation import read_schedule_choice

MAX_EXPRESSION_LENGTH = 500

ALIASES: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}

#: The start of the search that detects impossible dates. Within 50 years, every date falls on every weekday.
_VALIDATION_START = datetime(2000, 1, 1)
_ONE_SECOND = timedelta(seconds=1)
_HOUR_STEP = re.compile(r"\*(/\d+)?")


class DayRule(StrEnum):
    """How an expression combines the day of the month and the day of the week when it restricts both."""

    EITHER = "either"  # As in cron: on the 13th and on every Friday.
    BOTH = "both"  # On Friday the 13th.


@dataclass(frozen=True)
class CronExpression:
    """A validated cron expression, as returned by ``parse_cron()``.

    Args:
        text: The expression as written, with single spaces.
        has_seconds: Whether it has six fields, starting with seconds.
        fields: Second, minute, hour, day of month, month and day of week. Without seconds, the first is ``0``.
        iterators: The croniter objects whose combined times are the times of the expression.
    """

    text: str
    has_seconds: bool
    day_rule: DayRule
    fields: tuple[Field, Field, Field, Field, Field, Field]
    iterators: tuple[croniter, ...] = field(compare=False, repr=False)

    @property
    def follows_the_clock(self) -> bool:
        """Whether the hour is ``*`` or ``*/n``, so that the schedule is due whenever the clock shows a matching time.

        ``*/24`` is a fixed time of day, like ``0``.
        """
        hour = self.fields[2]
        return _HOUR_STEP.fullmatch(hour.text) is not None and len(hour.values) > 1

    @property
    def steps_over_hours(self) -> bool:
        """Whether the hour is ``*/2`` or a larger step, which a clock change makes shorter or longer."""
        return self.follows_the_clock and not self.fields[2].covers_all

    def next_after(self, wall: datetime) -> datetime | None:
        """Return the first matching time after ``wall``, or ``None`` if there is none."""
        return _find_next(self, wall)

    def previous_before(self, wall: datetime) -> datetime | None:
        """Return the last matching time before ``wall``, or ``None`` if there is none."""
        return max(_search(self, "get_prev", wall), default=None)

    def matches(self, wall: datetime) -> bool:
        return self.next_after(wall - _ONE_SECOND) == wall


@lru_cache(maxsize=1024)
def _find_next(expression: CronExpression, wall: datetime) -> datetime | None:
    """Cached because croniter is slow, and schedules that are due together usually share a few expressions."""
    return min(_search(expression, "get_next", wall), default=None)


def _search(expression: CronExpression, method: str, wall: datetime) -> Iterable[datetime]:
    for iterator in expression.iterators:
        try:
            yield getattr(_copy(iterator), method)(datetime, start_time=wall)
        except (CroniterBadDateError, OverflowError, ValueError):
            # There is no match within 50 years, or within the range of datetime.
            continue


def parse_cron(text: object, *, has_seconds: bool = False, day_rule: DayRule | str = DayRule.EITHER) -> CronExpression:
    """Parse five fields, or an alias such as ``@daily``. docs/reference/options.md describes the dialect.

    Raises:
        InvalidSchedule: The expression is invalid, or no date ever matches it.
    """
    if type(text) is not str:
        raise InvalidSchedule(
            "cron", f"The cron expression must be a string such as '0 7 * * mon-fri', got {show_value(text)}."
        )
    if len(text) > MAX_EXPRESSION_LENGTH:
        raise InvalidSchedule(
            "cron",
            f"The cron expression has {len(text):,} characters, but the limit is {MAX_EXPRESSION_LENGTH}. Split it "
            "into two schedules.",
        )
    return _parse(text, bool(has_seconds), read_schedule_choice("day_rule", day_rule, DayRule))


@lru_cache(maxsize=4096)
def _parse(text: str, has_seconds: bool, day_rule: DayRule) -> CronExpression:
    texts = _split(text, has_seconds)
    kinds = (SECOND, MINUTE, HOUR, DAY_OF_MONTH, MONTH, DAY_OF_WEEK)
    second, minute, hour, day, month, weekday = (
        read_field(kind, field_text) for kind, field_text in zip(kinds, texts, strict=True)
    )
    fields = (second, minute, hour, day, month, weekday)
    times = " ".join(_write_numbers(each) for each in ((second, minute, hour) if has_seconds else (minute, hour)))
    iterators = tuple(
        _make_iterator((times, days, _write_numbers(month), weekdays), has_seconds, fields)
        for days, weekdays in _pair_days(day, weekday, day_rule)
    )
    return CronExpression(" ".join(text.split()), has_seconds, day_rule, fields, iterators)


def _split(text: str, has_seconds: bool) -> list[str]:
    """Split an expression into six fields, expanding an alias and adding the seconds if necessary."""
    texts = text.split()
    if not texts:
        raise InvalidSchedule("cron", "The cron expression is empty. Use five fields, such as '0 7 * * mon-fri'.")
    if texts[0].startswith("@"):
        texts = _expand_alias(texts)
        return ["0", *texts]
    if len(texts) == 6 and not has_seconds:
        raise InvalidSchedule("cron", "Expected 5 fields, got 6. To use seconds as the first field, set has_seconds.")
    if len(texts) == 5 and has_seconds:
        raise InvalidSchedule(
            "cron", "Expected 6 fields because has_seconds is set, got 5. Put the seconds first, as in '0 0 7 * * *'."
        )
    if len(texts) != 5 + has_seconds:
        order = ("second, " if has_seconds else "") + "minute, hour, day of month, month, day of week"
        raise InvalidSchedule("cron", f"Expected {5 + has_seconds} fields ({order}), got {len(texts)}.")
    return texts if has_seconds else ["0", *texts]


def _expand_alias(texts: list[str]) -> list[str]:
    alias = texts[0].lower()
    if len(texts) == 1 and alias in ALIASES:
        return ALIASES[alias].split()
    if alias == "@every":
        raise InvalidSchedule("cron", "@every is not supported. Use an interval schedule instead.")
    raise InvalidSchedule("cron", f"Unknown alias {show_value(' '.join(texts))}. Choices are: {', '.join(ALIASES)}.")


def _pair_days(day: Field, weekday: Field, rule: DayRule) -> list[tuple[str, str]]:
    """Return pairs of a day of month and a day of week. A date matches if it meets both parts of any pair."""
    days, weekdays = _write_days(day), _write_weekdays(weekday)
    if day.is_any or weekday.is_any or rule is DayRule.BOTH:
        return list(product(days, weekdays))
    pairs = [(each, "*") for each in days] + [("*", each) for each in weekdays]
    return [("*", "*")] if ("*", "*") in pairs else pairs


def _write_numbers(read: Field) -> str:
    return "*" if read.covers_all else ",".join(map(str, read.values))


def _write_days(day: Field) -> list[str]:
    """Return the day of month fields for croniter, which only accepts ``W`` on its own."""
    if day.covers_all:
        return ["*"]
    plain = [str(number) for number in day.values]
    plain += ["L"] * any(part.form is Form.LAST_DAY for part in day.parts)
    nearest = [f"{part.first}W" for part in day.parts if part.form is Form.NEAREST_WEEKDAY]
    return ([",".join(plain)] if plain else []) + nearest


def _write_weekdays(weekday: Field) -> list[str]:
    """Return the day of week fields for croniter, which can't mix ``#`` and ``L`` with plain days."""
    if weekday.covers_all:
        return ["*"]
    plain = ",".join(map(str, weekday.values))
    special = [f"{part.first}#{part.nth}" for part in weekday.parts if part.form is Form.NTH_WEEKDAY]
    special += [f"L{part.first}" for part in weekday.parts if part.form is Form.LAST_WEEKDAY]
    return [each for each in (plain, ",".join(special)) if each]


def _make_iterator(texts: tuple[str, str, str, str], has_seconds: bool, fields: tuple[Field, ...]) -> croniter:
    """Return a croniter for the time, day of month, month and day of week in ``texts``."""
    iterator = croniter(" ".join(texts), _VALIDATION_START, second_at_beginning=has_seconds, day_or=False)
    _, days, _, weekdays = texts
    if days != "*":
        try:
            _copy(iterator).get_next(datetime)
        except CroniterBadDateError:
            raise _impossible_date_error(days, weekdays, fields) from None
    return iterator


def _copy(iterator: croniter) -> croniter:
    """Copy a croniter, because it stores its position and threads share an expression."""
    copy = croniter.__new__(croniter)
    copy.__dict__.update(iterator.__dict__)
    return copy


def _impossible_date_error(days: str, weekdays: str, fields: tuple[Field, ...]) -> InvalidSchedule:
    day, month, weekday = fields[3:]
    when = "" if month.covers_all else f" in month {month.text}"
    if weekdays == "*":
        return InvalidSchedule(
            "day of month", f"Day {day.text} never occurs{when}. Use a day that exists in the month."
        )
    reason = f"Day {days} never falls on {weekday.text}{when}. Change one of the fields or set day_rule to 'either'."
    return InvalidSchedule("day of month and day of week", reason)
