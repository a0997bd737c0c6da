"""Cron expressions: one strict dialect, read once, whose wall times croniter walks. Time zones are no matter here."""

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
from django_pgbroker.domain.schedules.choices import read_choice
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

#: A date that never comes is found out from here: 50 years on, every date has come on every day of the week.
_YEAR_OF_PROOF = datetime(2000, 1, 1)
_SHORTEST = timedelta(seconds=1)
_EVERY_SO_MANY_HOURS = re.compile(r"\*(/\d+)?")


class DayRule(StrEnum):
    """On which days an expression runs that gives both the day of the month and the day of the week."""

    EITHER = "either"  # as in cron: on the 13th and on every Friday
    BOTH = "both"  # on Friday the 13th


@dataclass(frozen=True)
class CronExpression:
    """An expression that has been read and checked; ``parse_cron`` makes them.

    Args:
        text: as it was written, with single spaces.
        has_seconds: whether it has six fields, the first for seconds.
        day_rule: what two restricted day fields mean together.
        fields: second, minute, hour, day of month, month, day of week; the first is ``0`` without seconds.
        arms: iterators of croniter, whose times together are the times of the expression.
    """

    text: str
    has_seconds: bool
    day_rule: DayRule
    fields: tuple[Field, Field, Field, Field, Field, Field]
    arms: tuple[croniter, ...] = field(compare=False, repr=False)

    @property
    def follows_the_clock(self) -> bool:
        """Whether the hour is ``*`` or ``*/n``: then it is due whenever the clock shows one of its times.

        ``*/24`` is a fixed time of day, like ``0``.
        """
        hour = self.fields[2]
        return _EVERY_SO_MANY_HOURS.fullmatch(hour.text) is not None and len(hour.values) > 1

    @property
    def steps_over_hours(self) -> bool:
        """Whether the hour is ``*/2`` or a wider step, which a change of the clock makes shorter or longer."""
        return self.follows_the_clock and not self.fields[2].covers_all

    def next_after(self, wall: datetime) -> datetime | None:
        """The first matching wall time after ``wall``, both naive; None where the calendar ends before it."""
        return _find_next(self, wall)

    def previous_before(self, wall: datetime) -> datetime | None:
        """The last matching wall time before ``wall``, both naive; None where the calendar begins after it."""
        return max(_ask(self, "get_prev", wall), default=None)

    def matches(self, wall: datetime) -> bool:
        """Whether the naive ``wall`` is one of its times."""
        return self.next_after(wall - _SHORTEST) == wall


@lru_cache(maxsize=1024)
def _find_next(expression: CronExpression, wall: datetime) -> datetime | None:
    """Cached because croniter is slow, and schedules that are due together usually share a few expressions."""
    return min(_ask(expression, "get_next", wall), default=None)


def _ask(expression: CronExpression, method: str, wall: datetime) -> Iterable[datetime]:
    for arm in expression.arms:
        try:
            yield getattr(_copy(arm), method)(datetime, start_time=wall)
        except (CroniterBadDateError, OverflowError, ValueError):
            # fifty years without a match, or the end of what a datetime holds
            continue


def parse_cron(text: object, *, has_seconds: bool = False, day_rule: DayRule | str = DayRule.EITHER) -> CronExpression:
    """Read a cron expression.

    Args:
        text: five fields, minute to day of week, or an alias such as ``@daily``; see docs/reference/schedules.md.
        has_seconds: whether a field for seconds comes first.
        day_rule: ``either`` or ``both``.

    Raises:
        InvalidSchedule: it is not in the dialect, or no date ever matches; names the field and what to write.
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
    return _parse(text, bool(has_seconds), read_choice("day_rule", day_rule, DayRule))


@lru_cache(maxsize=4096)
def _parse(text: str, has_seconds: bool, day_rule: DayRule) -> CronExpression:
    words = _split(text, has_seconds)
    kinds = (SECOND, MINUTE, HOUR, DAY_OF_MONTH, MONTH, DAY_OF_WEEK)
    second, minute, hour, day, month, weekday = (
        read_field(kind, word) for kind, word in zip(kinds, words, strict=True)
    )
    fields = (second, minute, hour, day, month, weekday)
    times = " ".join(_write_numbers(each) for each in ((second, minute, hour) if has_seconds else (minute, hour)))
    arms = tuple(
        _make_arm((times, days, _write_numbers(month), weekdays), has_seconds, fields)
        for days, weekdays in _pair_days(day, weekday, day_rule)
    )
    return CronExpression(" ".join(text.split()), has_seconds, day_rule, fields, arms)


def _split(text: str, has_seconds: bool) -> list[str]:
    """Six words, whatever was written."""
    words = text.split()
    if not words:
        raise InvalidSchedule("cron", "The cron expression is empty. Use five fields, such as '0 7 * * mon-fri'.")
    if words[0].startswith("@"):
        words = _expand_alias(words)
        return ["0", *words]
    if len(words) == 6 and not has_seconds:
        raise InvalidSchedule("cron", "Expected 5 fields, got 6. To use seconds as the first field, set has_seconds.")
    if len(words) == 5 and has_seconds:
        raise InvalidSchedule(
            "cron", "Expected 6 fields because has_seconds is set, got 5. Put the seconds first, as in '0 0 7 * * *'."
        )
    if len(words) != 5 + has_seconds:
        order = ("second, " if has_seconds else "") + "minute, hour, day of month, month, day of week"
        raise InvalidSchedule("cron", f"Expected {5 + has_seconds} fields ({order}), got {len(words)}.")
    return words if has_seconds else ["0", *words]


def _expand_alias(words: list[str]) -> list[str]:
    alias = words[0].lower()
    if len(words) == 1 and alias in ALIASES:
        return ALIASES[alias].split()
    if alias == "@every":
        raise InvalidSchedule("cron", "@every is not supported. Use an interval schedule instead.")
    raise InvalidSchedule("cron", f"Unknown alias {show_value(' '.join(words))}. Choices are: {', '.join(ALIASES)}.")


def _pair_days(day: Field, weekday: Field, rule: DayRule) -> list[tuple[str, str]]:
    """Pairs of a day of month and a day of week that must both hold; one pair is enough for a day to match."""
    days, weekdays = _write_days(day), _write_weekdays(weekday)
    if day.is_any or weekday.is_any or rule is DayRule.BOTH:
        return list(product(days, weekdays))
    pairs = [(each, "*") for each in days] + [("*", each) for each in weekdays]
    return [("*", "*")] if ("*", "*") in pairs else pairs


def _write_numbers(read: Field) -> str:
    return "*" if read.covers_all else ",".join(map(str, read.values))


def _write_days(day: Field) -> list[str]:
    """What croniter is asked for the day of the month; it takes W only alone."""
    if day.covers_all:
        return ["*"]
    plain = [str(number) for number in day.values]
    plain += ["L"] * any(part.form is Form.LAST_DAY for part in day.parts)
    nearest = [f"{part.first}W" for part in day.parts if part.form is Form.NEAREST_WEEKDAY]
    return ([",".join(plain)] if plain else []) + nearest


def _write_weekdays(weekday: Field) -> list[str]:
    """What croniter is asked for the day of the week; it takes # and L only apart from plain days."""
    if weekday.covers_all:
        return ["*"]
    plain = ",".join(map(str, weekday.values))
    special = [f"{part.first}#{part.nth}" for part in weekday.parts if part.form is Form.NTH_WEEKDAY]
    special += [f"L{part.first}" for part in weekday.parts if part.form is Form.LAST_WEEKDAY]
    return [each for each in (plain, ",".join(special)) if each]


def _make_arm(words: tuple[str, str, str, str], has_seconds: bool, fields: tuple[Field, ...]) -> croniter:
    """An iterator of croniter for these words: of times, day of month, month, day of week."""
    arm = croniter(" ".join(words), _YEAR_OF_PROOF, second_at_beginning=has_seconds, day_or=False)
    _, days, _, weekdays = words
    if days != "*":
        try:
            _copy(arm).get_next(datetime)
        except CroniterBadDateError:
            raise _refuse_dates(days, weekdays, fields) from None
    return arm


def _copy(arm: croniter) -> croniter:
    """Another iterator of the same: each remembers where it was asked, and threads share an expression."""
    twin = croniter.__new__(croniter)
    twin.__dict__.update(arm.__dict__)
    return twin


def _refuse_dates(days: str, weekdays: str, fields: tuple[Field, ...]) -> InvalidSchedule:
    day, month, weekday = fields[3:]
    when = "" if month.covers_all else f" in month {month.text}"
    if weekdays == "*":
        return InvalidSchedule(
            "day of month", f"Day {day.text} never occurs{when}. Use a day that exists in the month."
        )
    reason = f"Day {days} never falls on {weekday.text}{when}. Change one of the fields or set day_rule to 'either'."
    return InvalidSchedule("day of month and day of week", reason)
