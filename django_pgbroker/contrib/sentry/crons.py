"""Describe a schedule as a Sentry cron monitor."""

import hashlib
import math
import re
from datetime import timedelta
from typing import Any, NotRequired, TypedDict
from uuid import uuid4

from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.schedules.cron import DayRule, parse_cron
from django_pgbroker.domain.schedules.cron_fields import Field, Form
from django_pgbroker.domain.schedules.occurrence_states import Cause
from django_pgbroker.domain.schedules.recurrence import Recurrence
from django_pgbroker.runtime.tracing import ScheduledRun

_MAX_SLUG_LENGTH = 50
_MINUTE = timedelta(minutes=1)
_UNITS = {"day": timedelta(days=1), "hour": timedelta(hours=1), "minute": _MINUTE}


class CheckIn(TypedDict):
    """The job header that lets every attempt, in any process, update the same check-in."""

    id: str
    slug: str
    config: Any
    #: No single job finishes a run group, so its check-in succeeds when this job starts.
    ends_at_start: NotRequired[bool]


def plan_check_in(run: ScheduledRun, tenant: str) -> CheckIn | None:
    """Return ``None`` for a run that a monitor wouldn't expect."""
    if run.cause in (Cause.MANUAL, Cause.BACKFILL) or not _can_monitor(run.recurrence):
        return None
    check_in = CheckIn(id=uuid4().hex, slug=make_slug(run.schedule, tenant), config=describe_monitor(run.recurrence))
    if run.is_group:
        check_in["ends_at_start"] = True
    return check_in


def _can_monitor(recurrence: Recurrence) -> bool:
    """A monitor needs a schedule that repeats, at most once a minute."""
    if recurrence.cron is not None:
        return len(_parse_fields(recurrence)[0].values) == 1
    return recurrence.every is not None and recurrence.every >= _MINUTE


def make_slug(schedule: str, tenant: str) -> str:
    """Return ``tenant-schedule``. If letters don't fit in a slug, a hash keeps different names apart."""
    name = schedule if tenant == DEFAULT_TENANT else f"{tenant}/{schedule}"
    slug = re.sub("[^a-z0-9_]+", "-", name.lower()).strip("-")
    if name.isascii() and len(slug) <= _MAX_SLUG_LENGTH and re.search("[a-z]", slug):
        return slug
    digest = hashlib.sha256(name.encode()).hexdigest()[:8]
    return f"{slug[: _MAX_SLUG_LENGTH - len(digest) - 1].rstrip('-') or 'schedule'}-{digest}"


def describe_monitor(recurrence: Recurrence) -> dict[str, Any] | None:
    """Return the monitor's configuration, or ``None`` if Sentry can't express the schedule."""
    schedule = _describe_interval(recurrence.every) if recurrence.every else _describe_cron(recurrence)
    if schedule is None:
        return None
    config: dict[str, Any] = {"schedule": schedule, "timezone": recurrence.zone}
    if recurrence.jitter or recurrence.has_seconds:
        config["checkin_margin"] = math.ceil(recurrence.jitter / _MINUTE) + 1 + recurrence.has_seconds
    return config


def _describe_interval(every: timedelta) -> dict[str, Any] | None:
    for unit, length in _UNITS.items():
        if not every % length:
            return {"type": "interval", "value": every // length, "unit": unit}
    return None


def _describe_cron(recurrence: Recurrence) -> dict[str, Any] | None:
    _, minute, hour, day, month, weekday = fields = _parse_fields(recurrence)
    restricts_both = not (day.is_any or weekday.is_any)
    if restricts_both and recurrence.day_rule is DayRule.BOTH:
        return None
    if any(part.form is not Form.RANGE for field in fields for part in field.parts):
        return None
    return {"type": "crontab", "value": " ".join(map(_write_field, (minute, hour, day, month, weekday)))}


def _parse_fields(recurrence: Recurrence) -> tuple[Field, ...]:
    return parse_cron(recurrence.cron, has_seconds=recurrence.has_seconds, day_rule=recurrence.day_rule).fields


def _write_field(field: Field) -> str:
    """Use only numbers, ranges and steps. Cron dialects disagree about names, and about ``*/2`` in a day field."""
    if field.is_any:
        return "*"
    return ",".join(
        str(part.first) if part.first == part.last else f"{part.first}-{part.last}/{part.step}".removesuffix("/1")
        for part in field.parts
    )
