"""Describe cron expressions and schedules in English, for the admin and the commands."""

from collections.abc import Callable
from datetime import timedelta

from django_pgbroker.domain.formatting import counted, describe_seconds, gettext_noop
from django_pgbroker.domain.schedules.cron import CronExpression, DayRule, parse_cron
from django_pgbroker.domain.schedules.cron_fields import Field, Form, Part
from django_pgbroker.domain.schedules.misfire import MisfirePolicy, MisfireRule
from django_pgbroker.domain.schedules.patterns import CronPattern
from django_pgbroker.domain.schedules.recurrence import Recurrence
from django_pgbroker.domain.schedules.spec import Overlap, ScheduleSpec
from django_pgbroker.domain.schedules.targets import GroupTemplate
from django_pgbroker.domain.schedules.wall_time import MissingTime, RepeatedTime
from django_pgbroker.domain.validation import describe_time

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

#: Display labels for the names from ``describe_policies``, which are JSON keys and cannot change.
POLICY_LABELS = {
    "a time that the clock jumps over": gettext_noop("if the time is skipped"),
    "a time that comes twice": gettext_noop("if the time occurs twice"),
    "when the clock changes": gettext_noop("clock changes"),
    "missed occurrences": gettext_noop("missed occurrences"),
    "while the one before runs": gettext_noop("overlap"),
    "jitter": gettext_noop("jitter"),
    "start": gettext_noop("start"),
    "end": gettext_noop("end"),
}

#: The default owner of declared schedules.
_DEFAULT_OWNER = "code"

_MISSING = {
    MissingTime.NEXT_VALID: "runs as soon as the clocks have gone forward",
    MissingTime.SKIP: "does not run",
}
_REPEATED = {
    RepeatedTime.FIRST: "the first time",
    RepeatedTime.SECOND: "the second time",
    RepeatedTime.BOTH: "both times",
}
_OVERLAP = {
    Overlap.ALLOW: "runs anyway",
    Overlap.SKIP: "is skipped",
    Overlap.QUEUE_BEHIND: "waits for the previous run to finish",
    Overlap.CANCEL_PREVIOUS: "cancels the previous run and waits for it to finish",
}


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
    unit, smallest = units[0]
    text, is_list = _describe_smallest_unit(unit, smallest)
    for unit, each in units[1:]:
        label, is_list = _describe_larger_unit(unit, each, follows_list=is_list)
        text += label
    return text


def _describe_smallest_unit(unit: str, smallest: Field) -> tuple[str, bool]:
    """Describe the smallest unit. Also return whether the text lists numbers, which "of every ..." must follow."""
    if smallest.covers_all:
        return f"Every {unit}", False
    step = _step_of_all(smallest)
    if step and 60 % step == 0:
        return f"Every {step} {unit}s", False
    return f"At {_name_numbers(unit, smallest)}", True


def _describe_larger_unit(unit: str, each: Field, *, follows_list: bool) -> tuple[str, bool]:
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
    numbers = _join([label for part in field.parts for label in _name_part(part, str)])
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
    numbers = [label for part in plain if not _is_long_step(part) for label in _name_part(part, str)]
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
        label
        for part in weekday.parts
        if part.form is Form.RANGE
        for label in _name_part(part, lambda number: _WEEKDAYS[number])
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
    names = [label for part in month.parts for label in _name_part(part, lambda number: _MONTHS[number])]
    return f" in {_join(names)}"


def _name_part(part: Part, name: Callable[[int], str]) -> list[str]:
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


def _join(items: list[str]) -> str:
    return items[0] if len(items) == 1 else f"{', '.join(items[:-1])} and {items[-1]}"


def describe_timing(recurrence: Recurrence) -> str:
    """Describe the timing in a sentence without a full stop: ``At 07:00 on Monday to Friday, in Europe/Berlin``."""
    if recurrence.cron is not None:
        expression = parse_cron(recurrence.cron, has_seconds=recurrence.has_seconds, day_rule=recurrence.day_rule)
        return f"{describe_cron(expression)}, in {recurrence.zone}"
    if recurrence.every is not None:
        anchor = recurrence.anchor or recurrence.start
        since = f", counted from {describe_time(anchor)}" if anchor else ""
        return f"Every {describe_duration(recurrence.every)}{since}"
    assert recurrence.at is not None
    return f"Once, at {describe_time(recurrence.at)}"


def describe_target(spec: ScheduleSpec) -> str:
    """Return the name of the job type, or a description such as ``a run group of 3 jobs``."""
    if isinstance(spec.target, GroupTemplate):
        return f"a run group of {counted(len(spec.target.jobs), 'job')}"
    return spec.target.job


def describe_owner(owner: str) -> str:
    """Describe the code that declares a schedule, including its owner name unless that is the default."""
    return "code" if owner == _DEFAULT_OWNER else f"code ({owner})"


def describe_policies(spec: ScheduleSpec) -> list[tuple[str, str]]:
    """Return the name and a description of each policy that affects the schedule."""
    recurrence = spec.recurrence
    policies = []
    if recurrence.cron is not None:
        policies += _describe_clock(recurrence)
    policies.append(("missed occurrences", describe_misfire(spec.misfire)))
    policies.append(("while the one before runs", f"the new occurrence {_OVERLAP[spec.overlap]}"))
    if recurrence.jitter:
        policies.append(("jitter", f"jobs start up to {describe_duration(recurrence.jitter)} later"))
    if recurrence.start is not None:
        policies.append(("start", f"not before {describe_time(recurrence.start)}"))
    if recurrence.end is not None:
        policies.append(("end", f"before {describe_time(recurrence.end)}"))
    return policies


def describe_misfire(rule: MisfireRule) -> str:
    late = f"if more than {describe_duration(rule.grace)} late"
    match rule.policy:
        case MisfirePolicy.SKIP:
            return f"{late}, skip them"
        case MisfirePolicy.RUN_ONCE:
            return f"{late}, run once for all of them"
    count = "one" if rule.count == 1 else f"{rule.count:,}"
    window = f" from the past {describe_duration(rule.window)}" if rule.window else ""
    return f"{late}, run the latest {count}{window}"


def describe_duration(duration: timedelta) -> str:
    """Format whole seconds without rounding: ``6 h``, ``1 d 12 h``, ``1 min 30 s``."""
    seconds = int(duration.total_seconds())
    parts = []
    for size, unit in ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s")):
        count, seconds = divmod(seconds, size)
        if count:
            parts.append(f"{count:,} {unit}")
    return " ".join(parts) or describe_seconds(0)


def _describe_clock(recurrence: Recurrence) -> list[tuple[str, str]]:
    pattern = recurrence.pattern
    assert isinstance(pattern, CronPattern)
    if recurrence.zone == "UTC":
        return []
    if pattern.cron.steps_over_hours:
        return [("when the clock changes", "follows local time, so one interval is shorter or longer")]
    if pattern.cron.follows_the_clock:
        return [("when the clock changes", "follows elapsed time, so intervals stay the same")]
    return [
        ("a time that the clock jumps over", _MISSING[recurrence.missing]),
        ("a time that comes twice", f"runs {_REPEATED[recurrence.repeated]}"),
    ]
