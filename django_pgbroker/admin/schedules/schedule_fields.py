"""The fields of the form of a schedule, and how they stand on the page."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from django import forms

from django_pgbroker.admin.act_forms import ReasonForm
from django_pgbroker.admin.schedules.schedule_inputs import SPAN_HINT, SpanField
from django_pgbroker.admin.schedules.schedule_words import DAY_RULES, MISFIRES, MISSING, OVERLAPS, REPEATED
from django_pgbroker.domain.options import LONGEST_TEXT
from django_pgbroker.domain.schedules.job_plan import LONGEST_JOB_SECONDS, MOST_ATTEMPTS
from django_pgbroker.domain.schedules.misfire import LONGEST_GRACE, LONGEST_WINDOW, SHORTEST_GRACE
from django_pgbroker.domain.schedules.recurrence import LONGEST_INTERVAL, LONGEST_JITTER, MOST_LISTED, SHORTEST_INTERVAL

#: The id of the list of places that the field of the zone suggests from.
ZONES_ID = "pgb-zones"

_SECOND = timedelta(seconds=1)
_LONGEST_JOB = timedelta(seconds=LONGEST_JOB_SECONDS)


@dataclass(frozen=True)
class Group:
    """Fields under one heading.

    Args:
        title: the heading.
        fields: of the form.
        hint: one sentence below the heading.
        may_fold: whether somebody may shut it.
        is_folded: whether it is shut until somebody opens it; never while something in it is given or wrong.
        has_columns: whether its fields stand side by side where there is room.
    """

    title: str
    fields: list[forms.BoundField]
    hint: str = ""
    may_fold: bool = False
    is_folded: bool = False
    has_columns: bool = False


#: Title, names of the fields, hint, whether it may be folded, whether it has columns.
GROUPS: tuple[tuple[str, tuple[str, ...], str, bool, bool], ...] = (
    ("Schedule", ("name", "tenant"), "", False, True),
    ("What runs", ("job", "arguments"), "", False, False),
    ("Options of its job", ("queue", "priority", "max_attempts", "timeout", "expires", "deadline"),
     "Left empty, they are those of the job type.", True, True),
    ("A run group instead of a job", ("run_group",), "", True, False),
    ("When", ("cron", "tz", "every", "at"), "Give one of expression, interval and time, and the zone.", False, True),
    ("When the clock changes", ("missing", "repeated"),
     "For expressions whose hour is not * or */n: those follow the clock.", False, True),
    ("Finer points of when", ("start", "end", "anchor", "jitter", "day_rule", "has_seconds"), "", True, True),
    ("When it was missed", ("misfire", "grace", "catch_up_count", "catch_up_window"),
     "An occurrence is missed when nobody made it within the grace.", False, True),
    ("While the one before has not ended", ("overlap",), "", False, False),
    ("Why", ("reason", "is_enabled"), "", False, False),
)  # fmt: skip


def _choose(words: Mapping[Any, str], label: str) -> forms.ChoiceField:
    return forms.ChoiceField(choices=[(str(each), text) for each, text in words.items()], label=label)


def _write_code(rows: int, hint: str, label: str) -> forms.CharField:
    widget = forms.Textarea(attrs={"rows": rows, "spellcheck": "false", "class": "pgb-code"})
    return forms.CharField(required=False, strip=True, widget=widget, label=label, help_text=hint)


def _write_time(label: str, hint: str) -> forms.CharField:
    widget = forms.TextInput(attrs={"autocomplete": "off", "placeholder": "2026-05-05 12:00"})
    return forms.CharField(required=False, widget=widget, label=label, max_length=60, help_text=hint)


class ScheduleFields(ReasonForm):
    """What a definition may say, as fields; named as the words of ``read_schedule``."""

    name = forms.CharField(max_length=200, help_text="Given once within the tenant.")
    tenant = forms.ChoiceField()
    job = forms.ChoiceField(required=False, label="Job type")
    arguments = _write_code(3, 'A JSON object, as in {"order_id": 7}. Empty: none.', "Arguments")
    queue = forms.ChoiceField(required=False)
    priority = forms.CharField(required=False, max_length=60, help_text="-100 to 100, or a named level.")
    max_attempts = forms.IntegerField(required=False, min_value=1, max_value=MOST_ATTEMPTS, label="Attempts at most")
    timeout = SpanField(
        _SECOND, _LONGEST_JOB, label="Time-out", help_text=f"How long one attempt may run, {SPAN_HINT}."
    )
    expires = SpanField(
        _SECOND, _LONGEST_JOB, label="Start within", help_text="Of the making of the job; else it expires."
    )
    deadline = SpanField(
        _SECOND, _LONGEST_JOB, label="Finish within", help_text="Of the making of the job; no attempt begins later."
    )
    run_group = _write_code(
        8,
        'JSON, as in {"jobs": {"load": {"job": "shop.load"}, "mail": {"job": "shop.mail", "depends_on": ["load"]}}}.',
        "Template",
    )
    cron = forms.CharField(
        required=False,
        max_length=LONGEST_TEXT,
        label="Cron expression",
        widget=forms.TextInput(attrs={"autocomplete": "off", "spellcheck": "false", "class": "pgb-code"}),
        help_text="Minute, hour, day of month, month, day of week, as in 0 7 * * mon-fri.",
    )
    tz = forms.CharField(
        max_length=60,
        label="Time zone",
        widget=forms.TextInput(attrs={"autocomplete": "off", "spellcheck": "false", "list": ZONES_ID}),
        help_text="The place whose clock counts, as in Europe/Berlin, or UTC.",
    )
    every = SpanField(
        SHORTEST_INTERVAL,
        LONGEST_INTERVAL,
        label="Or every",
        help_text=f"Elapsed time, {SPAN_HINT}.",
    )
    at = _write_time("Or once, at", "By the clock of the zone.")
    missing = _choose(MISSING, "A time that is jumped over")
    repeated = _choose(REPEATED, "A time that comes twice")
    start = _write_time("Start", "The first instant that counts.")
    end = _write_time("End", "The first instant that counts no more.")
    anchor = _write_time("Count the interval from", "Empty: from the start, else from 1970 in UTC.")
    jitter = SpanField(
        timedelta(0), LONGEST_JITTER, help_text="How much later a job may start, so that many are spread."
    )
    day_rule = _choose(DAY_RULES, "Where day of month and day of week are both given")
    has_seconds = forms.BooleanField(required=False, label="The expression begins with a field for seconds")
    misfire = _choose(MISFIRES, "Those that were missed")
    grace = SpanField(SHORTEST_GRACE, LONGEST_GRACE, help_text="So much later still counts as on time.")
    catch_up_count = forms.IntegerField(
        required=False, min_value=1, max_value=MOST_LISTED, label="At most, where each runs"
    )
    catch_up_window = SpanField(SHORTEST_GRACE, LONGEST_WINDOW, label="Not older than, where each runs")
    overlap = _choose(OVERLAPS, "An occurrence that is due then")
    is_enabled = forms.BooleanField(required=False, initial=True, label="Enabled: it is due from now on")
