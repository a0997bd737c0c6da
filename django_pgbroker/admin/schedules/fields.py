"""The fields and fieldsets of the schedule form, and the parsing of durations and times in them."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from django import forms
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.actions.forms import ReasonForm
from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.cron import DayRule
from django_pgbroker.domain.schedules.misfire import MAX_GRACE, MAX_WINDOW, MIN_GRACE, MisfirePolicy
from django_pgbroker.domain.schedules.recurrence import MAX_INTERVAL, MAX_JITTER, MAX_LISTED, MIN_INTERVAL
from django_pgbroker.domain.schedules.spec import Overlap
from django_pgbroker.domain.schedules.targets import MAX_ATTEMPTS, MAX_JOB_SECONDS
from django_pgbroker.domain.schedules.time_zones import find_zone
from django_pgbroker.domain.schedules.wall_time import FIRST_YEAR, LAST_YEAR, MissingTime, RepeatedTime, resolve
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


_UNITS = {"d": 86_400, "h": 3_600, "min": 60, "s": 1}
_ACCEPTED_UNITS = {"": 1, "m": 60, "w": 604_800, **_UNITS}
_PART = re.compile(r"(\d{1,9})\s*([a-z]*)")
_DURATION = re.compile(rf"(?:{_PART.pattern}\s*)+")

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
        seconds = parse_duration(text)
        if not self.shortest <= timedelta(seconds=seconds) <= self.longest:
            bounds = {"shortest": format_duration(self.shortest), "longest": format_duration(self.longest)}
            raise forms.ValidationError(gettext("Enter a duration from %(shortest)s to %(longest)s.") % bounds)
        return seconds


def parse_duration(text: str) -> int:
    """Parse a duration to seconds, or raise ``ValidationError``."""
    lowered = text.strip().lower()
    parts = _PART.findall(lowered) if _DURATION.fullmatch(lowered) else []
    if not parts or any(unit not in _ACCEPTED_UNITS for _number, unit in parts):
        raise forms.ValidationError(gettext("Enter a valid duration, such as 90 s, 15 min, 6 h or 1 d."))
    return sum(int(number) * _ACCEPTED_UNITS[unit] for number, unit in parts)


def format_duration(duration: timedelta) -> str:
    """Format a duration without rounding, so that it parses to the same value: ``1 d 6 h``."""
    parts, seconds = [], int(duration.total_seconds())
    for unit, size in _UNITS.items():
        number, seconds = divmod(seconds, size)
        if number:
            parts.append(f"{number} {unit}")
    return " ".join(parts) or "0 s"


def parse_time(text: str, zone: str) -> datetime:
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
    times = resolve(found, zone, MissingTime.SKIP, RepeatedTime.BOTH)
    if not times:
        message = gettext("This time does not exist in %(zone)s because of a clock change. Enter another time.")
        raise forms.ValidationError(message % {"zone": zone})
    if len(times) > 1:
        first, second = (format_time(each, zone) for each in times)
        message = gettext("This time occurs twice in %(zone)s. Enter %(first)s or %(second)s.")
        raise forms.ValidationError(message % {"zone": zone, "first": first, "second": second})
    return times[0]


def format_time(when: datetime, zone: str) -> str:
    """Format a time in ``zone`` with its offset, or in UTC if that zone no longer exists."""
    try:
        local = when.astimezone(find_zone(zone))
    except InvalidSchedule:
        local = when.astimezone(UTC)
    return local.isoformat(sep=" ")


@dataclass(frozen=True)
class Fieldset:
    """A fieldset of the form.

    Args:
        hint: A sentence below the heading.
        may_fold: Whether the fieldset is collapsible.
        is_folded: Whether it starts collapsed. It never does if a field has a value or an error.
        has_columns: Whether its fields are placed side by side when there is room.
    """

    title: Text
    fields: list[forms.BoundField]
    hint: Text = ""
    may_fold: bool = False
    is_folded: bool = False
    has_columns: bool = False


#: For each fieldset: the title, the field names, the hint, whether it is collapsible and whether it has columns.
FIELDSETS: tuple[tuple[Text, tuple[str, ...], Text, bool, bool], ...] = (
    (_("Schedule"), ("name", "tenant"), "", False, True),
    (_("Job"), ("job", "arguments"), "", False, False),
    (
        _("Job options"),
        ("queue", "priority", "max_attempts", "timeout", "expires", "deadline"),
        _("Leave a field blank to use the job type's default."),
        True,
        True,
    ),
    (_("Run group (instead of a job)"), ("run_group",), "", True, False),
    (
        _("Timing"),
        ("cron", "tz", "every", "at"),
        _("Enter a time zone and one of: a cron expression, an interval or a single run time."),
        False,
        True,
    ),
    (
        _("Daylight saving time"),
        ("missing", "repeated"),
        _("These settings apply to cron expressions, unless the hour field is * or */n."),
        False,
        True,
    ),
    (_("Advanced"), ("start", "end", "anchor", "jitter", "day_rule", "has_seconds"), "", True, True),
    (
        _("Missed occurrences"),
        ("misfire", "grace", "catch_up_count", "catch_up_window"),
        _("An occurrence is missed if no scheduler creates it within the grace period."),
        False,
        True,
    ),
    (_("Overlap"), ("overlap",), "", False, False),
    (_("Other"), ("reason", "is_enabled"), "", False, False),
)


def _choice_field(labels: Mapping[Any, Text], label: Text) -> forms.ChoiceField:
    return forms.ChoiceField(choices=[(str(each), text) for each, text in labels.items()], label=label)


def _code_field(rows: int, hint: Text, label: Text) -> forms.CharField:
    widget = forms.Textarea(attrs={"rows": rows, "spellcheck": "false", "class": "pgb-code"})
    return forms.CharField(required=False, strip=True, widget=widget, label=label, help_text=hint)


def _time_field(label: Text, hint: Text) -> forms.CharField:
    widget = forms.TextInput(attrs={"autocomplete": "off", "placeholder": "2026-05-05 12:00"})
    return forms.CharField(required=False, widget=widget, label=label, max_length=60, help_text=hint)


class ScheduleFields(ReasonForm):
    """The fields of a schedule definition, named after the options of ``read_schedule()``."""

    name = forms.CharField(max_length=200, label=_("Name"), help_text=_("Must be unique within the tenant."))
    tenant = forms.ChoiceField(label=_("Tenant"))
    job = forms.ChoiceField(required=False, label=_("Job type"))
    arguments = _code_field(
        3, _('A JSON object, such as {"order_id": 7}. Leave blank for no arguments.'), _("Arguments")
    )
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
    cron = forms.CharField(
        required=False,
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
    every = DurationField(
        MIN_INTERVAL,
        MAX_INTERVAL,
        label=_("Interval"),
        help_text=_("A duration, such as 90 s, 15 min, 6 h or 1 d."),
    )
    at = _time_field(_("Run once at"), _("In the schedule's time zone."))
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
        label=_("Grace period"),
        help_text=_("How late an occurrence can be and still count as on time."),
    )
    catch_up_count = forms.IntegerField(
        required=False,
        min_value=1,
        max_value=MAX_LISTED,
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
