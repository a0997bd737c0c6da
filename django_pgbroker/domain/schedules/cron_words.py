"""A cron expression in plain English: ``At 07:00 on Monday to Friday``. For the admin's form and the command's list."""

from collections.abc import Callable

from django_pgbroker.domain.schedules.cron import CronExpression, DayRule
from django_pgbroker.domain.schedules.cron_fields import Field, Form, Part

_WEEKDAYS = ("Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
_MONTHS = (
    "", "January", "February", "March", "April", "May", "June", "July", "August", "September", "October", "November",
    "December",
)  # fmt: skip
_NTH = ("", "first", "second", "third", "fourth", "fifth")

#: Up to this many times of day are listed. More are described field by field.
_MAX_TIMES = 6

#: A step with up to this many values is written as a list.
_MAX_NUMBERS = 6


def describe_cron(expression: CronExpression) -> str:
    """Describe an expression in a sentence without a full stop or time zone: ``At 07:00 on Monday to Friday``."""
    day, month, weekday = expression.fields[3:]
    return _describe_times(expression) + _describe_days(expression, day, weekday) + _describe_months(month)


def _describe_times(expression: CronExpression) -> str:
    second, minute, hour = expression.fields[:3]
    if len(second.values) * len(minute.values) * len(hour.values) <= _MAX_TIMES:
        pattern = "{:02}:{:02}" if second.values == [0] else "{:02}:{:02}:{:02}"
        times = [pattern.format(h, m, s) for h in hour.values for m in minute.values for s in second.values]
        return f"At {_join(times)}"
    units = [("minute", minute), ("hour", hour)]
    if second.values != [0]:
        units.insert(0, ("second", second))
    unit, finest = units[0]
    text, is_list = _begin(unit, finest)
    for unit, each in units[1:]:
        words, is_list = _continue(unit, each, follows_list=is_list)
        text += words
    return text


def _begin(unit: str, finest: Field) -> tuple[str, bool]:
    """Describe the smallest unit. Also return whether the text lists numbers, which "of every ..." must follow."""
    if finest.covers_all:
        return f"Every {unit}", False
    step = _step_of_all(finest)
    if step and 60 % step == 0:
        return f"Every {step} {unit}s", False
    return f"At {_name_numbers(unit, finest)}", True


def _continue(unit: str, each: Field, *, follows_list: bool) -> tuple[str, bool]:
    if each.covers_all:
        return (f" of every {unit}" if follows_list else ""), False
    step = _step_of_all(each)
    if step and (24 if unit == "hour" else 60) % step == 0:
        return f" of every {_ordinal(step)} {unit}", False
    return f" of {_name_numbers(unit, each)}", True


def _name_numbers(unit: str, field: Field) -> str:
    """Describe a field's values: ``minute 5``, ``minutes 0 to 10 and 30``, ``every 7th minute from 0 to 59``."""
    stepped = [part for part in field.parts if _is_long_step(part)]
    if len(field.parts) == 1 and stepped:
        return _name_step(unit, stepped[0])
    numbers = _join([words for part in field.parts for words in _spell(part, str)])
    return f"{unit}{'s' if len(field.values) > 1 else ''} {numbers}"


def _describe_days(expression: CronExpression, day: Field, weekday: Field) -> str:
    days = "" if day.is_any else _name_days(day)
    weekdays = "" if weekday.is_any else _name_weekdays(weekday)
    if days and weekdays:
        link = "if it is" if expression.day_rule is DayRule.BOTH else "and also on"
        return f" on {days} {link} {weekdays}"
    if days or weekdays:
        return f" on {days or weekdays}"
    hour = expression.fields[2]
    runs_through = hour.covers_all or (_step_of_all(hour) and len(hour.values) > _MAX_TIMES)
    return "" if runs_through else " every day"


def _name_days(day: Field) -> str:
    plain = [part for part in day.parts if part.form is Form.RANGE]
    stepped = [_name_step("day", part) for part in plain if _is_long_step(part)]
    numbers = [words for part in plain if not _is_long_step(part) for words in _spell(part, str)]
    named = []
    if numbers:
        is_one = len(numbers) == 1 and numbers[0].isdigit()
        named.append(f"{'day' if is_one else 'days'} {_join(numbers)}")
    named += stepped
    named += ["the last day" for part in day.parts if part.form is Form.LAST_DAY]
    named += [f"the weekday nearest to day {part.first}" for part in day.parts if part.form is Form.NEAREST_WEEKDAY]
    return f"{_join(named)} of the month"


def _name_weekdays(weekday: Field) -> str:
    named = [
        words
        for part in weekday.parts
        if part.form is Form.RANGE
        for words in _spell(part, lambda number: _WEEKDAYS[number])
    ]
    special = [
        f"the {_NTH[part.nth] if part.form is Form.NTH_WEEKDAY else 'last'} {_WEEKDAYS[part.first]}"
        for part in weekday.parts
        if part.form is not Form.RANGE
    ]
    if special:
        named.append(f"{_join(special)} of the month")
    return _join(named)


def _describe_months(month: Field) -> str:
    if month.covers_all:
        return ""
    return f" in {_join([words for part in month.parts for words in _spell(part, lambda number: _MONTHS[number])])}"


def _spell(part: Part, name: Callable[[int], str]) -> list[str]:
    """Describe a range as one name, as ``Monday to Friday``, or as the names in a step."""
    if part.first == part.last:
        return [name(part.first)]
    if part.step == 1:
        return [f"{name(part.first)} to {name(part.last)}"]
    return [name(number) for number in range(part.first, part.last + 1, part.step)]


def _is_long_step(part: Part) -> bool:
    return part.step > 1 and len(range(part.first, part.last + 1, part.step)) > _MAX_NUMBERS


def _name_step(unit: str, part: Part) -> str:
    return f"every {_ordinal(part.step)} {unit} from {part.first} to {part.last}"


def _step_of_all(field: Field) -> int:
    """Return ``n`` for ``*/n``, and 0 for any other field."""
    part = field.parts[0]
    return part.step if field.text.startswith("*/") and len(field.parts) == 1 and part.first < part.last else 0


def _ordinal(number: int) -> str:
    is_teen = number % 100 in {11, 12, 13}
    return f"{number}{'th' if is_teen else {1: 'st', 2: 'nd', 3: 'rd'}.get(number % 10, 'th')}"


def _join(words: list[str]) -> str:
    return words[0] if len(words) == 1 else f"{', '.join(words[:-1])} and {words[-1]}"
