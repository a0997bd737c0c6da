"""The fields and fieldsets of the schedule form, and the parsing of durations and times in them."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Any

from django import forms
from django.utils.dates import WEEKDAYS as WEEKDAY_LABELS
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.job_forms import ArgumentsForm
from django_pgbroker.admin.schedules.timing import Repeat
from django_pgbroker.domain.durations import parse_seconds
from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.cron import DayRule
from django_pgbroker.domain.schedules.misfire import (
    DEFAULT_CATCH_UP_COUNT,
    DEFAULT_GRACE,
    MAX_GRACE,
    MAX_WINDOW,
    MIN_GRACE,
    MisfirePolicy,
)
from django_pgbroker.domain.schedules.recurrence import MAX_JITTER, MAX_LISTED
from django_pgbroker.domain.schedules.simple_cron import LAST_DAY, MONTH_DAYS, WEEKDAYS
from django_pgbroker.domain.schedules.spec import Overlap
from django_pgbroker.domain.schedules.targets import MAX_ATTEMPTS, MAX_JOB_SECONDS
from django_pgbroker.domain.schedules.time_zones import find_zone
from django_pgbroker.domain.schedules.wall_time import FIRST_YEAR, LAST_YEAR, MissingTime, RepeatedTime
from django_pgbroker.domain.validation import MAX_TEXT_LENGTH
from django_pgbroker.presenters.text import Text

MISSING = {
    MissingTime.NEXT_VALID: _("Run after the clock change"),
    MissingTime.SKIP: _("Do not run"),
}
REPEATED = {
    RepeatedTime.FIRST: _("Run the first time"),
    RepeatedTime.SECOND: _("Run the second time"),
    RepeatedTime.BOTH: _("Run both times"),
}
DAY_RULES = {
    DayRule.EITHER: _("Run when either matches"),
    DayRule.BOTH: _("Run when both match"),
}
MISFIRES = {
    MisfirePolicy.RUN_ONCE: _("Run once for all missed occurrences"),
    MisfirePolicy.SKIP: _("Skip missed occurrences"),
    MisfirePolicy.CATCH_UP: _("Catch up on the latest occurrences"),
}
OVERLAPS = {
    Overlap.ALLOW: _("Run concurrently"),
    Overlap.SKIP: _("Skip the new run"),
    Overlap.QUEUE_BEHIND: _("Wait for the previous run"),
    Overlap.CANCEL_PREVIOUS: _("Cancel the previous run and wait for it to stop"),
}
REPEATS = {
    Repeat.WEEKLY: _("On days of the week"),
    Repeat.MONTHLY: _("Once a month"),
    Repeat.INTERVAL: _("At an interval"),
    Repeat.ONCE: _("Only once"),
    Repeat.CRON: _("On a cron expression"),
}
INTERVAL_UNITS = {
    "seconds": _("seconds"),
    "minutes": _("minutes"),
    "hours": _("hours"),
    "days": _("days"),
    "weeks": _("weeks"),
}

_UNITS = {"d": 86_400, "h": 3_600, "min": 60, "s": 1}

#: The ID of the ``<datalist>`` of time zones.
ZONES_ID = "pgb-zones"

_SECOND = timedelta(seconds=1)
_MAX_JOB_DURATION = timedelta(seconds=MAX_JOB_SECONDS)


class DurationField(forms.CharField):
    """A duration such as ``1 h 30 min``, between ``shortest`` and ``longest``. Cleans to seconds or ``None``."""

    def __init__(self, shortest: timedelta, longest: timedelta, **options: object) -> None:
        self.shortest, self.longest = shortest, longest
        widget = forms.TextInput(attrs={"autocomplete": "off", "class": "pgb-short"})
        super().__init__(required=False, widget=widget, max_length=60, **options)  # type: ignore[arg-type]

    def clean(self, value: object) -> int | None:
        text = super().clean(value)
        if not text:
            return None
        seconds = parse_seconds(f"{text} s" if text.isdecimal() else text.lower())
        if seconds is None:
            raise forms.ValidationError(gettext("Enter a valid duration, such as 90 s, 15 min, 6 h or 1 d."))
        check_duration(seconds, self.shortest, self.longest)
        return seconds


def check_duration(seconds: int, shortest: timedelta, longest: timedelta) -> None:
    """Raise ``ValidationError`` unless the duration is within these bounds."""
    lowest, highest = shortest.total_seconds(), longest.total_seconds()
    if not lowest <= seconds <= highest:
        bounds = {"shortest": format_duration(lowest), "longest": format_duration(highest)}
        raise forms.ValidationError(gettext("Enter a duration from %(shortest)s to %(longest)s.") % bounds)


def format_duration(seconds: float) -> str:
    """Format a duration without rounding, so that it parses to the same value: ``1 d 6 h``."""
    parts, rest = [], int(seconds)
    for unit, size in _UNITS.items():
        number, rest = divmod(rest, size)
        if number:
            parts.append(f"{number} {unit}")
    return " ".join(parts) or "0 s"


def parse_time(text: str, zone: tzinfo) -> datetime:
    """Parse a time to UTC. Without an offset it is in ``zone``, and must be neither missing nor ambiguous there."""
    try:
        found = datetime.fromisoformat(text.strip())
    except ValueError:
        raise forms.ValidationError(gettext("Enter a valid date and time, such as 2026-05-05 12:00.")) from None
    if not FIRST_YEAR <= found.year < LAST_YEAR:
        raise forms.ValidationError(
            gettext("Enter a year from %(first)s to %(last)s.") % {"first": FIRST_YEAR, "last": LAST_YEAR - 1}
        )
    if found.utcoffset() is not None:
        return found.astimezone(UTC)
    first, second = (found.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1))
    if first > second:
        message = gettext("This time does not exist in %(zone)s because of a clock change. Enter another time.")
        raise forms.ValidationError(message % {"zone": zone})
    if first < second:
        message = gettext("This time occurs twice in %(zone)s. Enter %(first)s or %(second)s.")
        raise forms.ValidationError(
            message % {"zone": zone, "first": first.astimezone(zone), "second": second.astimezone(zone)}
        )
    return first


def format_time(when: datetime, zone: str) -> str:
    """Format a time for ``parse_time()``, in ``zone``. The offset is left out if the time is clear without it."""
    try:
        local = when.astimezone(find_zone(zone))
    except InvalidSchedule:
        return when.astimezone(UTC).isoformat(sep=" ")
    is_ambiguous = local.replace(fold=0).utcoffset() != local.replace(fold=1).utcoffset()
    shown = local if is_ambiguous else local.replace(tzinfo=None)
    return shown.isoformat(sep=" ", timespec="auto" if local.second or local.microsecond else "minutes")


@dataclass(frozen=True)
class Fieldset:
    """A fieldset of the form.

    Args:
        hint: A sentence below the heading.
        may_fold: Whether the fieldset is collapsible.
        is_folded: Whether it starts collapsed. It never does if a field has an error or differs from its default.
        has_columns: Whether its fields are placed side by side when there is room.
    """

    title: Text
    fields: list[forms.BoundField]
    hint: Text = ""
    may_fold: bool = False
    is_folded: bool = False
    has_columns: bool = False


#: In a fieldset, stands for the fields of the job type's arguments.
ARGUMENTS = "arguments"

#: For each fieldset: the title, the field names, the hint, whether it is collapsible and whether it has columns.
FIELDSETS: tuple[tuple[Text, tuple[str, ...], Text, bool, bool], ...] = (
    (_("Schedule"), ("name", "tenant"), "", False, True),
    (_("Job"), ("job", ARGUMENTS), "", False, False),
    (_("Timing"), ("repeat", "weekdays", "month_day", "time", "every", "unit", "at", "cron", "tz"), "", False, True),
    (
        _("Job options"),
        ("queue", "priority", "max_attempts", "timeout", "expires", "deadline"),
        _("Leave a field blank to use the job type's default."),
        True,
        True,
    ),
    (_("Run group (instead of a job)"), ("run_group",), "", True, False),
    (
        _("Daylight saving time"),
        ("missing", "repeated"),
        _("These settings apply to a time of day, and to cron expressions unless the hour field is * or */n."),
        True,
        True,
    ),
    (_("Advanced"), ("start", "end", "anchor", "jitter", "day_rule", "has_seconds"), "", True, True),
    (
        _("Missed occurrences"),
        ("misfire", "grace", "catch_up_count", "catch_up_window"),
        _("An occurrence is missed if no scheduler creates it within the grace period."),
        True,
        True,
    ),
    (_("Overlap"), ("overlap",), "", False, False),
    (_("Other"), ("reason", "is_enabled"), "", False, False),
)


def _choice_field(labels: Mapping[Any, Text], label: Text, **options: Any) -> forms.ChoiceField:
    choices = [(str(each), text) for each, text in labels.items()]
    return forms.ChoiceField(choices=choices, label=label, **{"initial": choices[0][0], **options})


def _code_field(rows: int, hint: Text, label: Text) -> forms.CharField:
    widget = forms.Textarea(attrs={"rows": rows, "spellcheck": "false", "class": "pgb-code"})
    return forms.CharField(required=False, strip=True, widget=widget, label=label, help_text=hint)


def _time_field(label: Text, hint: Text, *, required: bool = False) -> forms.CharField:
    widget = forms.TextInput(attrs={"autocomplete": "off", "placeholder": "2026-05-05 12:00"})
    return forms.CharField(required=required, widget=widget, label=label, max_length=60, help_text=hint)


class ScheduleFields(ArgumentsForm):
    """The fields of a schedule definition. Most are named after the options of ``read_schedule()``."""

    name = forms.CharField(max_length=200, label=_("Name"), help_text=_("Must be unique within the tenant."))
    tenant = forms.ChoiceField(label=_("Tenant"))
    job = forms.ChoiceField(label=_("Job type"))
    queue = forms.ChoiceField(required=False, label=_("Queue"))
    priority = forms.CharField(
        required=False, max_length=60, label=_("Priority"), help_text=_("From -100 to 100, or a named level.")
    )
    max_attempts = forms.IntegerField(required=False, min_value=1, max_value=MAX_ATTEMPTS, label=_("Maximum attempts"))
    timeout = DurationField(
        _SECOND,
        _MAX_JOB_DURATION,
        label=_("Timeout"),
        help_text=_("The time limit for one attempt, such as 90 s, 15 min, 6 h or 1 d."),
    )
    expires = DurationField(
        _SECOND,
        _MAX_JOB_DURATION,
        label=_("Expires after"),
        help_text=_("The job expires if it has not started this long after it was created."),
    )
    deadline = DurationField(
        _SECOND,
        _MAX_JOB_DURATION,
        label=_("Deadline"),
        help_text=_("No attempt starts later than this after the job was created."),
    )
    run_group = _code_field(
        8,
        _(
            'A JSON object, such as {"jobs": {"load": {"job": "shop.load"}, "mail": {"job": "shop.mail", '
            '"depends_on": ["load"]}}}.'
        ),
        _("Template"),
    )
    repeat = _choice_field(REPEATS, _("Run"), widget=forms.RadioSelect)
    weekdays = forms.MultipleChoiceField(
        choices=[(day, WEEKDAY_LABELS[number]) for number, day in enumerate(WEEKDAYS)],
        label=_("Days"),
        widget=forms.CheckboxSelectMultiple,
        error_messages={"required": _("Select at least one day.")},
    )
    month_day = _choice_field({day: day for day in MONTH_DAYS} | {LAST_DAY: _("Last day")}, _("Day of the month"))
    time = forms.TimeField(
        label=_("Time"), input_formats=["%H:%M"], widget=forms.TimeInput(attrs={"type": "time"}, format="%H:%M")
    )
    cron = forms.CharField(
        max_length=MAX_TEXT_LENGTH,
        label=_("Cron expression"),
        widget=forms.TextInput(attrs={"autocomplete": "off", "spellcheck": "false", "class": "pgb-code"}),
        help_text=_("Minute, hour, day of month, month and day of week, such as 0 7 * * mon-fri."),
    )
    tz = forms.CharField(
        max_length=60,
        label=_("Time zone"),
        widget=forms.TextInput(attrs={"autocomplete": "off", "spellcheck": "false", "list": ZONES_ID}),
        help_text=_("A time zone name, such as Europe/Berlin or UTC."),
    )
    every = forms.IntegerField(
        min_value=1,
        label=_("Every"),
        help_text=_("This is elapsed time. For a fixed time of day, choose days of the week instead."),
    )
    unit = _choice_field(INTERVAL_UNITS, _("Unit"), initial="hours")
    at = _time_field(_("Date and time"), _("In the schedule's time zone."), required=True)
    missing = _choice_field(MISSING, _("If the time is skipped"))
    repeated = _choice_field(REPEATED, _("If the time occurs twice"))
    start = _time_field(_("Start"), _("The schedule does not run before this time."))
    end = _time_field(_("End"), _("The schedule does not run at or after this time."))
    anchor = _time_field(
        _("Interval anchor"),
        _("Intervals are counted from this time. Defaults to the start time, or else 1970-01-01 UTC."),
    )
    jitter = DurationField(
        timedelta(0),
        MAX_JITTER,
        label=_("Jitter"),
        help_text=_("Delay each job by up to this long to spread the load."),
    )
    day_rule = _choice_field(DAY_RULES, _("If both day of month and day of week are set"))
    has_seconds = forms.BooleanField(required=False, label=_("The cron expression starts with a seconds field"))
    misfire = _choice_field(MISFIRES, _("Misfire policy"))
    grace = DurationField(
        MIN_GRACE,
        MAX_GRACE,
        initial=format_duration(DEFAULT_GRACE.total_seconds()),
        label=_("Grace period"),
        help_text=_("How late an occurrence can be and still count as on time."),
    )
    catch_up_count = forms.IntegerField(
        required=False,
        min_value=1,
        max_value=MAX_LISTED,
        initial=DEFAULT_CATCH_UP_COUNT,
        label=_("Catch-up limit"),
        help_text=_("The maximum number of missed occurrences to run."),
    )
    catch_up_window = DurationField(
        MIN_GRACE,
        MAX_WINDOW,
        label=_("Catch-up window"),
        help_text=_("Older occurrences are not caught up. Leave it empty for any age."),
    )
    overlap = _choice_field(OVERLAPS, _("If the previous run has not finished"))
    is_enabled = forms.BooleanField(required=False, initial=True, label=_("Enabled"))
