"""Check for schedules that are late, failing, out of sync with the code, or stalled by a clock change."""

from collections.abc import Iterable, Iterator, Mapping
from datetime import timedelta
from itertools import islice
from typing import Any, NamedTuple

from django.db.models import Q, QuerySet

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError, InvalidSchedule, PgbrokerError
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.schedules.declared import DeclaredSchedule
from django_pgbroker.domain.schedules.spec import read_schedule, upgrade_stored
from django_pgbroker.models import Schedule
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.doctor.finding import CheckContext, Finding, Level, level_for
from django_pgbroker.operations.problems.descriptions import summarize
from django_pgbroker.operations.problems.detection import IS_FAILING, IS_LATE, describe_schedule, find_schedules
from django_pgbroker.operations.schedules.health import read_schedule_health
from django_pgbroker.operations.schedules.occurrences import check_target
from django_pgbroker.operations.schedules.overview import LATE_AFTER
from django_pgbroker.operations.schedules.sync import list_declared
from django_pgbroker.runtime.schedule_secrets import decrypt_definition

_ALARM_AFTER = timedelta(minutes=5)

#: The maximum number of schedules that a finding lists.
_MAX_NAMED = 100
#: A smaller clock error corrects itself without a noticeable effect.
_CLOCK_TOLERANCE = timedelta(minutes=1)
#: The maximum number of schedules to check, starting with those that are furthest ahead.
_MAX_CHECKED = 10_000


def check_late_schedules(context: CheckContext) -> Finding:
    """Check that a scheduler is processing the due schedules."""
    health = read_schedule_health(context.database)
    late = _list_schedules(context.database, IS_LATE, "wake_at")
    figures = {
        "standings": dict(health.standings),
        "late": [
            {"id": each.pk, "name": each.name, "tenant": each.tenant.name, "seconds": _overdue_seconds(each)}
            for each in late
        ],
    }
    if not late:
        summary = ", ".join(f"{count:,} {status}" for status, count in health.standings.items() if count)
        return Finding(
            Level.OK, f"No schedules are late ({summary})." if summary else "No schedules yet.", figures=figures
        )
    return Finding(
        level_for(_overdue_seconds(late[0]), LATE_AFTER.total_seconds(), _ALARM_AFTER.total_seconds()),
        summarize([describe_schedule(each) for each in late]),
        "Start `manage.py pgbroker_scheduler` or a worker without --no-maintenance. If one is already running, "
        "search its log for maintenance.failed and see the `lock_waits` check.",
        figures,
    )


def check_failing_schedules(context: CheckContext) -> Finding:
    """Check for schedules whose occurrences cannot be created."""
    failing = _list_schedules(context.database, IS_FAILING, "name")
    figures = {
        "failing": [
            {
                "id": each.pk,
                "name": each.name,
                "tenant": each.tenant.name,
                "failures": each.failures,
                "failed_at": each.failed_at,
                "reason": each.failure,
            }
            for each in failing
        ]
    }
    if not failing:
        return Finding(Level.OK, "No schedules are failing.", figures=figures)
    worst_first = sorted(failing, key=lambda each: -each.failures)
    return Finding(
        Level.WARNING,
        summarize([describe_schedule(each).with_details(each.failure) for each in worst_first]),
        "Fix the error; the scheduler retries automatically. Use `pgbroker_schedules show`, `edit` or `disable` to "
        "inspect, change or disable the schedule.",
        figures,
    )


def check_declared_schedules(context: CheckContext) -> Finding:
    return compare_declared_schedules(context.database)


def compare_declared_schedules(database: str) -> Finding:
    """Compare the schedules in this process's code with the database. Workers also run this check at startup."""
    settings = get_settings()
    if database not in settings.databases:
        return Finding(Level.OK, "Schedules declared in code are stored in another database.")
    try:
        declared = list_declared(database)
    except ConfigurationError as error:
        return Finding(
            Level.WARNING, f"Schedules cannot be synced: {error}", "Fix the schedule declaration in your code."
        )
    owner = settings.schedule_owner
    differences = list(_compare(declared, _find_known(database, declared, owner), owner))
    figures = {"declared": len(declared), "faults": [each._asdict() for each in differences]}
    if not differences:
        summary = (
            f"{counted(len(declared), 'declared schedule is', 'declared schedules are')} in sync."
            if declared
            else "No schedules are declared in code."
        )
        return Finding(Level.OK, summary, figures=figures)
    return Finding(
        Level.WARNING,
        f"{counted(len(differences), 'schedule is', 'schedules are')} out of sync. {differences[0].name!r}: "
        f"{differences[0].why.removesuffix('.')}.",
        "Run `manage.py pgbroker_schedules sync` from the same code version as your workers. It reports any "
        "schedules it can't sync.",
        figures,
    )


class _Difference(NamedTuple):
    """A schedule that differs from its declaration in code."""

    tenant: str
    name: str
    why: str


def _list_schedules(database: str, condition: Q, order: str) -> list[Any]:
    found = find_schedules(Schedule.objects.using(database), condition)
    return list(found.select_related("tenant").order_by(order, "pk")[:_MAX_NAMED])


def _overdue_seconds(schedule: Any) -> float:
    overdue: timedelta = schedule.read_at - schedule.wake_at
    return overdue.total_seconds()


def _find_known(database: str, declared: Iterable[DeclaredSchedule], owner: str) -> dict[tuple[str, str], Any]:
    schedules = Schedule.objects.using(database).select_related("tenant")
    named = schedules.filter(name__in=[each.name for each in declared])
    owned = schedules.filter(owner=owner, removed_at__isnull=True)
    return {(each.tenant.name, each.name): each for each in named | owned}


def _compare(
    declared: Iterable[DeclaredSchedule], known: Mapping[tuple[str, str], Any], owner: str
) -> Iterator[_Difference]:
    wanted = {(each.tenant, each.name) for each in declared}
    for each in declared:
        if (reason := _find_difference(each, known.get((each.tenant, each.name)), owner)) is not None:
            yield _Difference(each.tenant, each.name, reason)
    for (tenant, name), row in known.items():
        if (tenant, name) not in wanted and row.owner == owner and row.removed_at is None:
            yield _Difference(tenant, name, "removed from the code but not from the database")


def _find_difference(declared: DeclaredSchedule, row: Any, owner: str) -> str | None:
    try:
        check_target(declared.spec, declared.tenant, declared.name)
    except PgbrokerError as error:
        return f"{declared.place}: {error}"
    if row is None:
        return "missing from the database"
    if row.owner != owner:
        return f"name already used by a schedule {f'owned by {row.owner}' if row.owner else 'not declared in code'}"
    if row.removed_at is not None:
        return "declared in code but marked as removed in the database"
    try:
        stored = decrypt_definition(upgrade_stored(row.definition), declared.tenant)
        wanted = decrypt_definition(declared.spec.as_json(), declared.tenant)
    except PgbrokerError as error:
        return str(error)
    return None if stored == wanted else "definition differs from the database"


def check_stalled_schedules(context: CheckContext) -> Finding:
    """Check for schedules that are stalled because they ran while the database's clock was ahead."""
    stalled = list(islice(_list_stalled(context.database), _MAX_NAMED))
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
    at_least = "" if len(stalled) < _MAX_NAMED else "At least "
    return Finding(
        Level.WARNING,
        f"{at_least}{counted(len(stalled), 'schedule is', 'schedules are')} stalled after running while the database "
        f"clock was ahead. {first.name!r} {_describe_stall(first)}.",
        "Run `pgbroker_schedules disable` and then `enable` on each schedule to restart it from now. Backfill any "
        "missed occurrences you need.",
        figures,
    )


def _list_stalled(database: str) -> Iterator[Any]:
    return (each for each in _list_ahead(database)[:_MAX_CHECKED] if not _has_ended(each))


def _list_ahead(database: str) -> QuerySet[Any, Any]:
    """Return schedules with future timestamps. ``last_run_at`` is ignored, because re-enabling doesn't reset it."""
    ahead = Clock() + _CLOCK_TOLERANCE
    in_future = Q(counts_from__gt=ahead) | Q(failures__gt=0, failed_at__gt=ahead)
    schedules = Schedule.objects.using(database).active().filter(in_future)
    listed: QuerySet[Any, Any] = schedules.select_related("tenant").annotate(read_at=Clock())
    return listed.order_by("-counts_from", "pk")


def _has_ended(schedule: Any) -> bool:
    """Return whether the schedule would have no more occurrences even if it restarted from now."""
    if schedule.next_run_at is not None:
        return False
    try:
        return read_schedule(schedule.definition).recurrence.next_after(schedule.read_at) is None
    except InvalidSchedule:
        return False


def _describe_stall(schedule: Any) -> str:
    if schedule.wake_at is None:
        return "will never run again"
    return f"won't run before {schedule.wake_at:%Y-%m-%d %H:%M:%S} UTC"
