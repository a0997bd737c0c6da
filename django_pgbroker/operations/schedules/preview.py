"""Preview the run times of a stored schedule or of a definition."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from django_pgbroker.conf import current_database
from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.schedules.declared import JobSchedule
from django_pgbroker.domain.schedules.descriptions import describe_policies, describe_timing
from django_pgbroker.domain.schedules.recurrence import MAX_LISTED, Occurrence
from django_pgbroker.domain.schedules.spec import ScheduleSpec, read_schedule, read_stored
from django_pgbroker.domain.schedules.wall_time import FIRST_YEAR, LAST_YEAR
from django_pgbroker.domain.validation import ProjectTime, plain
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.schedules.changes import read_clock
from django_pgbroker.operations.schedules.lookup import resolve_schedule

#: The number of past times and of future times to show.
SHOWN_TIMES = 10


@dataclass(frozen=True)
class SchedulePreview:
    """The result of `preview_schedule()`.

    Each occurrence has `instant` (in UTC), `local` (in the schedule's time zone) and `note` (about any clock change).

    Attributes:
        description: A description such as `"At 07:00 on Monday to Friday, in Europe/Berlin"`.
        policies: The schedule's policies as `(name, description)` pairs.
        past: The most recent occurrences, oldest first, whether or not they ran.
        upcoming: The next occurrences.
    """

    description: str
    policies: list[tuple[str, str]]
    past: list[Occurrence]
    upcoming: list[Occurrence]


def preview_schedule(
    schedule: int | str | JobSchedule | Mapping[str, Any],
    *,
    count: int = SHOWN_TIMES,
    now: datetime | None = None,
    tenant: str | None = None,
    using: str | None = None,
) -> SchedulePreview:
    """Return the previous and next run times of a schedule, even a disabled one, without changing anything.

    Args:
        schedule: The name or ID of a stored schedule, the result of `cron()`, `every()` or `once()`, or a definition as
            for `create_schedule()`, in which `job` is optional.
        count: The number of occurrences in each direction, from 1 to 1,000.
        now: The datetime to start from. Defaults to the database's current time.
        tenant: The tenant, required if several tenants have a schedule with this name.
        using: The database alias. Defaults to the `DATABASE` setting.

    Raises:
        InvalidOption: `count` or `now` is invalid, or the name is ambiguous.
        InvalidSchedule: The definition is invalid.
        ScheduleNotFound: The schedule does not exist.
    """
    count = plain(count)
    if type(count) is not int or not 1 <= count <= MAX_LISTED:
        raise InvalidOption(f"count must be an integer between 1 and {MAX_LISTED:,}, got {show_value(count)}.")
    now = ProjectTime.localize(now) if isinstance(now, datetime) else now
    if now is not None and (not isinstance(now, datetime) or now.utcoffset() is None):
        raise InvalidOption(f"now must be an aware datetime, such as timezone.now(), got {show_value(now)}.")
    if now is not None and not FIRST_YEAR <= now.year < LAST_YEAR - 1:  # Recurrences stop during LAST_YEAR.
        raise InvalidOption(f"now must be between the years {FIRST_YEAR} and {LAST_YEAR - 2}, got {now.isoformat()}.")
    database = using or current_database()
    value = schedule.words if isinstance(schedule, JobSchedule) else schedule
    if isinstance(value, Mapping):
        spec = read_schedule(value if "run_group" in value else {"job": "any.job", **value})
    else:
        spec = read_stored(resolve_schedule(open_caller_gateway(database), value, tenant).definition)
    return preview_spec(spec, now.astimezone(UTC) if now else read_clock(open_caller_gateway(database)), count)


def preview_spec(spec: ScheduleSpec, now: datetime, count: int = SHOWN_TIMES) -> SchedulePreview:
    """Return the run times before and after ``now``."""
    past, upcoming = spec.recurrence.preview(now, count)
    return SchedulePreview(describe_timing(spec.recurrence), describe_policies(spec), past, upcoming)
