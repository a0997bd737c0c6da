"""The fields of the form of a schedule, and how they stand on the page."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from django import forms
from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.action_form import ReasonForm
from django_pgbroker.admin.schedules.schedule_inputs import SpanField
from django_pgbroker.admin.schedules.schedule_words import DAY_RULES, MISFIRES, MISSING, OVERLAPS, REPEATED
from django_pgbroker.domain.options import MAX_TEXT_LENGTH
from django_pgbroker.domain.schedules.job_plan import MAX_ATTEMPTS, MAX_JOB_SECONDS
from django_pgbroker.domain.schedules.misfire import MAX_GRACE, MAX_WINDOW, MIN_GRACE
from django_pgbroker.domain.schedules.recurrence import MAX_INTERVAL, MAX_JITTER, MAX_LISTED, MIN_INTERVAL
from django_pgbroker.presenters.text import Text

#: The ID of the ``<datalist>`` of time zones.
ZONES_ID = "pgb-zones"

_SECOND = timedelta(seconds=1)
_MAX_JOB = timedelta(seconds=MAX_JOB_SECONDS)


@dataclass(frozen=True)
class Group:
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
GROUPS: tuple[tuple[Text, tuple[str, ...], Text, bool, bool], ...] = (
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


def _choose(words: Mapping[Any, Text], label: Text) -> forms.ChoiceField:
    return forms.ChoiceField(choices=[(str(each), text) for each, text in words.items()], label=label)


def _write_code(rows: int, hint: Text, label: Text) -> forms.CharField:
    widget = forms.Textarea(attrs={"rows": rows, "spellcheck": "false", "class": "pgb-code"})
    return forms.CharField(required=False, strip=True, widget=widget, label=label, help_text=hint)


def _write_time(label: Text, hint: Text) -> forms.CharField:
    widget = forms.TextInput(attrs={"autocomplete": "off", "placeholder": "2026-05-05 12:00"})
    return forms.CharField(required=False, widget=widget, label=label, max_length=60, help_text=hint)


class ScheduleFields(ReasonForm):
    """The fields of a schedule definition, named after the options of ``read_schedule()``."""

    name = forms.CharField(max_length=200, label=_("Name"), help_text=_("Must be unique within the tenant."))
    tenant = forms.ChoiceField(label=_("Tenant"))
    job = forms.ChoiceField(required=False, label=_("Job type"))
    arguments = _write_code(
        3, _('A JSON object, such as {"order_id": 7}. Leave blank for no arguments.'), _("Arguments")
    )
    queue = forms.ChoiceField(required=False, label=_("Queue"))
    priority = forms.CharField(
        required=False, max_length=60, label=_("Priority"), help_text=_("From -100 to 100, or a named level.")
    )
    max_attempts = forms.IntegerField(required=False, min_value=1, max_value=MAX_ATTEMPTS, label=_("Maximum attempts"))
    timeout = SpanField(
        _SECOND,
        _MAX_JOB,
        label=_("Timeout"),
        help_text=_("The time limit for one attempt, such as 90 s, 15 min, 6 h or 1 d."),
    )
    expires = SpanField(
        _SECOND,
        _MAX_JOB,
        label=_("Expires after"),
        help_text=_("The job expires if it has not started this long after it was created."),
    )
    deadline = SpanField(
        _SECOND,
        _MAX_JOB,
        label=_("Deadline"),
        help_text=_("No attempt starts later than this after the job was created."),
    )
    run_group = _write_code(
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
    every = SpanField(
        MIN_INTERVAL,
        MAX_INTERVAL,
        label=_("Interval"),
        help_text=_("A duration, such as 90 s, 15 min, 6 h or 1 d."),
    )
    at = _write_time(_("Run once at"), _("In the schedule's time zone."))
    missing = _choose(MISSING, _("If the time is skipped"))
    repeated = _choose(REPEATED, _("If the time occurs twice"))
    start = _write_time(_("Start"), _("The schedule does not run before this time."))
    end = _write_time(_("End"), _("The schedule does not run at or after this time."))
    anchor = _write_time(
        _("Interval anchor"),
        _("Intervals are counted from this time. Defaults to the start time, or else 1970-01-01 UTC."),
    )
    jitter = SpanField(
        timedelta(0),
        MAX_JITTER,
        label=_("Jitter"),
        help_text=_("Delay each job by up to this long to spread the load."),
    )
    day_rule = _choose(DAY_RULES, _("If both day of month and day of week are set"))
    has_seconds = forms.BooleanField(required=False, label=_("The cron expression starts with a seconds field"))
    misfire = _choose(MISFIRES, _("Misfire policy"))
    grace = SpanField(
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
    catch_up_window = SpanField(
        MIN_GRACE, MAX_WINDOW, label=_("Catch-up window"), help_text=_("Older occurrences are not caught up.")
    )
    overlap = _choose(OVERLAPS, _("If the previous run has not finished"))
    is_enabled = forms.BooleanField(required=False, initial=True, label=_("Enabled"))
