"""When a definition would be due, before it is stored and after. For projects, the admin and the command."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.schedules.declared_schedules import JobSchedule
from django_pgbroker.domain.schedules.recurrence import MOST_LISTED, Occurrence
from django_pgbroker.domain.schedules.schedule_spec import ScheduleSpec, read_schedule, read_stored
from django_pgbroker.domain.schedules.schedule_words import describe_policies, describe_when
from django_pgbroker.domain.schedules.wall_time import FIRST_YEAR, LAST_YEAR
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.schedules.schedule_changes import read_clock
from django_pgbroker.operations.schedules.schedule_lookup import resolve_schedule

#: Instants shown in each direction.
SHOWN_INSTANTS = 10


@dataclass(frozen=True)
class SchedulePreview:
    """When a schedule is due.

    Args:
        words: a sentence.
        policies: names and sentences.
        past: the last instants up to now, in order, whether or not anything was made of them.
        to_come: the next ones.
    """

    words: str
    policies: list[tuple[str, str]]
    past: list[Occurrence]
    to_come: list[Occurrence]


def preview_schedule(
    schedule: int | str | JobSchedule | Mapping[str, Any],
    *,
    count: int = SHOWN_INSTANTS,
    now: datetime | None = None,
    tenant: str | None = None,
    using: str | None = None,
) -> SchedulePreview:
    """The last and the next instants of a timetable, whether or not it is enabled. Nothing is stored.

    Args:
        schedule: the name or id of a stored one; or ``cron(…)``, ``every(…)``, ``once(…)``; or a definition as for
            ``create_schedule``, which need not say what runs.
        count: instants in each direction, 1 to 1,000.
        now: counted from this aware time; by default the database's.
        tenant: whose, where several tenants have a schedule of this name.
        using: alias of the database; by default ``PGBROKER["DATABASE"]``.

    Raises:
        InvalidOption: ``count`` or ``now`` cannot be, or the name means no single schedule.
        InvalidSchedule: the definition says what cannot be; the error names the word.
        ScheduleNotFound: there is none of this name or id.
        django.db.DatabaseError: as the server answered.
    """
    if type(count) is not int or not 1 <= count <= MOST_LISTED:
        raise InvalidOption(f"count must be a whole number from 1 to {MOST_LISTED:,}, not {show_value(count)}")
    if now is not None and (not isinstance(now, datetime) or now.utcoffset() is None):
        raise InvalidOption(f"now must be an aware datetime, such as timezone.now(), not {show_value(now)}")
    if now is not None and not FIRST_YEAR <= now.year < LAST_YEAR - 1:  # timetables stop within their last year
        raise InvalidOption(f"now must be in the years {FIRST_YEAR} to {LAST_YEAR - 2}, not {now.isoformat()}")
    database = using or get_settings().database
    given = schedule.words if isinstance(schedule, JobSchedule) else schedule
    if isinstance(given, Mapping):
        spec = read_schedule(given if "run_group" in given else {"job": "any.job", **given})
    else:
        spec = read_stored(resolve_schedule(open_caller_gateway(database), given, tenant).definition)
    return preview_spec(spec, now.astimezone(UTC) if now else read_clock(open_caller_gateway(database)), count)


def preview_spec(spec: ScheduleSpec, now: datetime, count: int = SHOWN_INSTANTS) -> SchedulePreview:
    """When a schedule is due around ``now``."""
    past, to_come = spec.recurrence.preview(now, count)
    return SchedulePreview(describe_when(spec.recurrence), describe_policies(spec), past, to_come)
