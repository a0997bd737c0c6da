"""Examine the schedules: late, failing, unlike the code. Listed in ``examination``."""

from collections.abc import Iterable, Iterator, Mapping
from datetime import timedelta
from typing import Any, NamedTuple

from django.db.models import QuerySet

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.durations import describe_seconds
from django_pgbroker.domain.errors import ConfigurationError, PgbrokerError
from django_pgbroker.domain.schedules.declared_schedules import DeclaredSchedule
from django_pgbroker.models import Schedule
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.doctor.finding import Finding, Level, Subject, judge
from django_pgbroker.operations.schedules.occurrences import check_target
from django_pgbroker.operations.schedules.schedule_health import read_schedule_health
from django_pgbroker.operations.schedules.schedule_overview import LATE_AFTER
from django_pgbroker.operations.schedules.schedule_sync import list_declared

_ALARM_AFTER = timedelta(minutes=5)

#: Schedules that the figures name.
_MOST_NAMED = 100


def examine_schedules(subject: Subject) -> Finding:
    """Whether a scheduler comes for those that are due."""
    health = read_schedule_health(subject.database)
    late = list(_list_late(subject.database))
    figures = {
        "standings": dict(health.standings),
        "late": [
            {"id": each.pk, "name": each.name, "tenant": each.tenant.name, "seconds": _waited(each)} for each in late
        ],
    }
    if not late:
        told = ", ".join(f"{count:,} {word}" for word, count in health.standings.items() if count)
        return Finding(Level.OK, f"No schedule is late: {told}." if told else "No schedule yet.", figures=figures)
    more = "" if len(late) < _MOST_NAMED else " or more"
    return Finding(
        judge(_waited(late[0]), LATE_AFTER.total_seconds(), _ALARM_AFTER.total_seconds()),
        f"{len(late):,}{more} wait for a scheduler, {late[0].name!r} for {describe_seconds(_waited(late[0]))}.",
        "Does one run? Start manage.py pgbroker_scheduler, or a worker without --no-maintenance. If one does, look for "
        "maintenance.failed in its log, and at `lock_waits`.",
        figures,
    )


def examine_failing_schedules(subject: Subject) -> Finding:
    """Whether there are some whose occurrences cannot be made."""
    active = Schedule.objects.using(subject.database).active().select_related("tenant")
    failing = list(active.filter(failures__gt=0).order_by("name", "pk")[:_MOST_NAMED])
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
        return Finding(Level.OK, "What was due could be made.", figures=figures)
    worst = max(failing, key=lambda each: each.failures)
    return Finding(
        Level.WARNING,
        f"{len(failing):,} cannot make what is due, as {worst.name!r} (failures in a row: {worst.failures:,}): "
        f"{worst.failure}",
        "Mend what the reason says; the scheduler comes again by itself. `pgbroker_schedules show` tells the schedule, "
        "`edit` changes it, `disable` has it rest.",
        figures,
    )


def examine_declared_schedules(subject: Subject) -> Finding:
    """Whether the database has the schedules that the code of this process declares, as it declares them."""
    settings = get_settings()
    if subject.database != settings.database:
        return Finding(Level.OK, "The schedules of the code belong to another database.")
    try:
        declared = list_declared()
    except ConfigurationError as error:
        return Finding(Level.WARNING, f"They cannot be synced: {error}.", "Change the code as the error says.")
    owner = settings.schedule_owner
    faults = list(_compare(declared, _find_known(subject.database, declared, owner), owner))
    figures = {"declared": len(declared), "faults": [each._asdict() for each in faults]}
    if not faults:
        told = (
            f"The database has all {len(declared):,} as they are declared." if declared else "The code declares none."
        )
        return Finding(Level.OK, told, figures=figures)
    return Finding(
        Level.WARNING,
        f"{len(faults):,} are not as the code says, as {faults[0].name!r}: {faults[0].why}.",
        "Run manage.py pgbroker_schedules sync with the code that the workers have; it tells what it refuses.",
        figures,
    )


class _Fault(NamedTuple):
    """A schedule that is not as the code says, and how."""

    tenant: str
    name: str
    why: str


def _list_late(database: str) -> QuerySet[Any, Any]:
    """A failing one is looked at again later, so it is late only when that was not done."""
    late = Schedule.objects.using(database).active().filter(wake_at__lt=Clock() - LATE_AFTER)
    late = late.select_related("tenant").annotate(read_at=Clock())
    listed: QuerySet[Any, Any] = late.order_by("wake_at", "pk")[:_MOST_NAMED]
    return listed


def _waited(schedule: Any) -> float:
    waited: timedelta = schedule.read_at - schedule.wake_at
    return waited.total_seconds()


def _find_known(database: str, declared: Iterable[DeclaredSchedule], owner: str) -> dict[tuple[str, str], Any]:
    schedules = Schedule.objects.using(database).select_related("tenant")
    named = schedules.filter(name__in=[each.name for each in declared])
    owned = schedules.filter(owner=owner, removed_at__isnull=True)
    return {(each.tenant.name, each.name): each for each in named | owned}


def _compare(
    declared: Iterable[DeclaredSchedule], known: Mapping[tuple[str, str], Any], owner: str
) -> Iterator[_Fault]:
    wanted = {(each.tenant, each.name) for each in declared}
    for each in declared:
        if (why := _find_difference(each, known.get((each.tenant, each.name)), owner)) is not None:
            yield _Fault(each.tenant, each.name, why)
    for (tenant, name), row in known.items():
        if (tenant, name) not in wanted and row.owner == owner and row.removed_at is None:
            yield _Fault(tenant, name, "code does not declare it any more, and it still runs")


def _find_difference(declared: DeclaredSchedule, row: Any, owner: str) -> str | None:
    try:
        check_target(declared.spec, declared.tenant, declared.name)
    except PgbrokerError as error:
        return f"{declared.place}: {error}"
    if row is None:
        return "it is not in the database"
    if row.owner != owner:
        return f"the database has one of this name that {row.owner or 'somebody'} made"
    if row.removed_at is not None:
        return "it was removed from the code, and is there again"
    return None if row.definition == declared.spec.as_json() else "the database has another definition"
