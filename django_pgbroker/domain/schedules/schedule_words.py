"""A schedule in plain English: when it is due, what it runs, and by which policies. For commands and screens."""

from datetime import timedelta

from django_pgbroker.domain.durations import describe_seconds
from django_pgbroker.domain.plurals import counted
from django_pgbroker.domain.schedules.cron import parse_cron
from django_pgbroker.domain.schedules.cron_words import describe_cron
from django_pgbroker.domain.schedules.group_template import GroupTemplate
from django_pgbroker.domain.schedules.misfire import MisfirePolicy, MisfireRule
from django_pgbroker.domain.schedules.occurrences import CronPattern
from django_pgbroker.domain.schedules.overlap import Overlap
from django_pgbroker.domain.schedules.recurrence import Recurrence
from django_pgbroker.domain.schedules.schedule_spec import ScheduleSpec
from django_pgbroker.domain.schedules.wall_time import MissingTime, RepeatedTime
from django_pgbroker.domain.translation import gettext_noop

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
_ONLY_CODE = "code"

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


def describe_when(recurrence: Recurrence) -> str:
    """Describe the timing in a sentence without a full stop: ``At 07:00 on Monday to Friday, in Europe/Berlin``."""
    if recurrence.cron is not None:
        expression = parse_cron(recurrence.cron, has_seconds=recurrence.has_seconds, day_rule=recurrence.day_rule)
        return f"{describe_cron(expression)}, in {recurrence.zone}"
    if recurrence.every is not None:
        anchor = recurrence.anchor or recurrence.start
        since = f", counted from {anchor:%Y-%m-%d %H:%M:%S} UTC" if anchor else ""
        return f"Every {describe_span(recurrence.every)}{since}"
    assert recurrence.at is not None
    return f"Once, at {recurrence.at:%Y-%m-%d %H:%M:%S} UTC"


def describe_target(spec: ScheduleSpec) -> str:
    """Return the name of the job type, or a description such as ``a run group of 3 jobs``."""
    if isinstance(spec.target, GroupTemplate):
        return f"a run group of {counted(len(spec.target.jobs), 'job')}"
    return spec.target.job


def describe_owner(owner: str) -> str:
    """Describe the code that declares a schedule, including its owner name unless that is the default."""
    return "code" if owner == _ONLY_CODE else f"code ({owner})"


def describe_policies(spec: ScheduleSpec) -> list[tuple[str, str]]:
    """Return the name and a description of each policy that affects the schedule."""
    recurrence = spec.recurrence
    told = []
    if recurrence.cron is not None:
        told += _describe_clock(recurrence)
    told.append(("missed occurrences", describe_misfire(spec.misfire)))
    told.append(("while the one before runs", f"the new occurrence {_OVERLAP[spec.overlap]}"))
    if recurrence.jitter:
        told.append(("jitter", f"jobs start up to {describe_span(recurrence.jitter)} later"))
    if recurrence.start is not None:
        told.append(("start", f"not before {recurrence.start:%Y-%m-%d %H:%M:%S} UTC"))
    if recurrence.end is not None:
        told.append(("end", f"before {recurrence.end:%Y-%m-%d %H:%M:%S} UTC"))
    return told


def describe_misfire(rule: MisfireRule) -> str:
    late = f"if more than {describe_span(rule.grace)} late"
    match rule.policy:
        case MisfirePolicy.SKIP:
            return f"{late}, skip them"
        case MisfirePolicy.RUN_ONCE:
            return f"{late}, run once for all of them"
    if rule.count == 1:
        return f"{late}, run the latest one from the past {describe_span(rule.window)}"
    return f"{late}, run the latest {rule.count:,} from the past {describe_span(rule.window)}"


def describe_span(span: timedelta) -> str:
    """Format whole seconds without rounding: ``6 h``, ``1 d 12 h``, ``1 min 30 s``."""
    seconds = int(span.total_seconds())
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
