"""Check for schedules that are stalled because they ran while the database's clock was ahead."""

from collections.abc import Iterator
from datetime import timedelta
from itertools import islice
from typing import Any

from django.db.models import Q, QuerySet

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.plurals import counted
from django_pgbroker.domain.schedules.schedule_spec import read_schedule
from django_pgbroker.models import Schedule
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.doctor.finding import Finding, Level, Subject

#: A smaller clock error corrects itself without a noticeable effect.
_AHEAD = timedelta(minutes=1)

#: The maximum number of schedules that a finding lists.
_MAX_NAMED = 100

#: The maximum number of schedules to check, starting with those that are furthest ahead.
_MAX_EXAMINED = 10_000


def examine_silent_schedules(context: Subject) -> Finding:
    """Check for schedules that are stalled because they ran while the database's clock was ahead."""
    stalled = list(islice(_list_silent(context.database), _MAX_NAMED))
    figures = {
        "silent": [
            {
                "id": each.pk,
                "name": each.name,
                "tenant": each.tenant.name,
                "counts_from": each.counts_from,
                "failed_at": each.failed_at,
                "wakes_at": each.wake_at,
            }
            for each in stalled
        ]
    }
    if not stalled:
        return Finding(Level.OK, "No schedules are stalled by a clock change.", figures=figures)
    first = stalled[0]
    more = "" if len(stalled) < _MAX_NAMED else "At least "
    return Finding(
        Level.WARNING,
        f"{more}{counted(len(stalled), 'schedule is', 'schedules are')} stalled after running while the database clock "
        f"was ahead. {first.name!r} {_tell_until(first)}.",
        "Run `pgbroker_schedules disable` and then `enable` on each schedule to restart it from now. Backfill any "
        "missed occurrences you need.",
        figures,
    )


def _list_silent(database: str) -> Iterator[Any]:
    return (each for each in _list_ahead(database)[:_MAX_EXAMINED] if not _is_over(each))


def _list_ahead(database: str) -> QuerySet[Any, Any]:
    """Return schedules with future timestamps. ``last_run_at`` is ignored, because re-enabling doesn't reset it."""
    ahead = Clock() + _AHEAD
    in_future = Q(counts_from__gt=ahead) | Q(failures__gt=0, failed_at__gt=ahead)
    schedules = Schedule.objects.using(database).active().filter(in_future)
    listed: QuerySet[Any, Any] = schedules.select_related("tenant").annotate(read_at=Clock())
    return listed.order_by("-counts_from", "pk")


def _is_over(schedule: Any) -> bool:
    """Return whether the schedule would have no more occurrences even if it restarted from now."""
    if schedule.next_run_at is not None:
        return False
    try:
        return read_schedule(schedule.definition).recurrence.next_after(schedule.read_at) is None
    except InvalidSchedule:
        return False


def _tell_until(schedule: Any) -> str:
    if schedule.wake_at is None:
        return "will never run again"
    return f"won't run before {schedule.wake_at:%Y-%m-%d %H:%M:%S} UTC"
