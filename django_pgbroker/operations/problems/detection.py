"""Find the problems that the dashboard, ``pgbroker_status`` and the doctor list, most urgent first.

Alerts run on a connection of their own, so the finders that they share are statements in ``store/``.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from django.db.models import Model, OuterRef, Q, QuerySet, Subquery
from django.utils.formats import number_format
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.formatting import counted, describe_seconds
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.models import Breaker, ErrorGroup, Job, JobType, Queue, Schedule, Tenant
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.index_scan import has_id
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.problems import descriptions
from django_pgbroker.operations.problems.descriptions import SHOWN, Link, Problem
from django_pgbroker.operations.queries.activity import Latency
from django_pgbroker.operations.queries.job_conditions import MAX_OVERDUE, list_overdue_ids
from django_pgbroker.operations.queries.long_tasks import list_long_tasks
from django_pgbroker.operations.queries.open_errors import OpenError, list_open_errors
from django_pgbroker.operations.queries.overview import WorkerOverview, count_live_workers
from django_pgbroker.operations.queries.queue_status import QueueStatus
from django_pgbroker.operations.schedules.overview import LATE_AFTER
from django_pgbroker.operations.stalls.descriptions import describe_stall
from django_pgbroker.operations.stalls.detection import list_stalls
from django_pgbroker.store.problems import (
    MAX_DEAD_LETTERS,
    MAX_DUE_JOBS,
    UnservedQueue,
    count_new_dead_letters,
    find_unserved_queues,
)
from django_pgbroker.store.unknown_types import find_unknown_types
from django_pgbroker.tenancy import is_limited

#: The jobs of each queue that are searched for unknown types. Workers park those within seconds, and parked jobs are
#: found by index, so a few are enough for a page that refreshes.
SCANNED = 10

#: No scheduler has processed these schedules. A failing schedule is only late if its retry is overdue.
IS_LATE = Q(wake_at__lt=Clock() - LATE_AFTER)
IS_FAILING = Q(failures__gt=0)

type Rows = QuerySet[Any, Any]


def list_problems(
    rows: Callable[[type[Model]], Rows],
    queues: Sequence[QueueStatus],
    workers: Sequence[WorkerOverview] | None,
    latencies: Mapping[str, Latency],
    scanned: int = SCANNED,
) -> list[Problem]:
    """Return up to ``SHOWN`` problems of each kind, and one more entry that leads to the rest.

    Args:
        rows: Returns the rows of a model that the reader may see.
        queues: The queues that the reader may see.
        workers: ``None`` if they weren't read, because there are no such queues.
    """
    errors = list_open_errors(rows(ErrorGroup), SHOWN + 1)
    has_workers = workers is None or count_live_workers(workers) > 0
    problems = []
    for model, command, finder in (
        (Queue, "pgbroker_queues list", _queues_without_worker(queues, has_workers=has_workers)),
        (JobType, "pgbroker_types list", _unknown_types(rows(Job), scanned) if has_workers else ()),
        (Job, "pgbroker_doctor", _stalled_jobs(rows(Job), queues)),
        (Job, "pgbroker_jobs list", _overdue_jobs(rows(Job))),
        (Job, "pgbroker_jobs list --state running", _long_tasks(rows(Job), queues)),
        (Queue, "pgbroker_queues list", _paused_queues(queues)),
        (Queue, "pgbroker_queues list", _slow_queues(queues, latencies)),
        (Breaker, "pgbroker_breakers list", _open_breakers(rows(Breaker))),
        (JobType, "pgbroker_types list", map(describe_quarantine, find_quarantined_types(rows(JobType))[: SHOWN + 1])),
        (ErrorGroup, "pgbroker_errors list --dead", (_describe_error(each) for each in errors if each.dead_letters)),
        (ErrorGroup, "pgbroker_errors list", (_describe_error(each) for each in errors if not each.dead_letters)),
        (Schedule, "pgbroker_schedules list", _late_schedules(rows(Schedule))),
    ):
        found = list(finder)
        problems += found[:SHOWN]
        if len(found) > SHOWN:
            problems.append(Problem(found[SHOWN].kind, Link(_("There are more of this kind"), model), command))
    return problems


def _queues_without_worker(queues: Sequence[QueueStatus], *, has_workers: bool) -> Iterator[Problem]:
    """An empty queue may no longer be in use, or have a misspelled name, so it is no problem."""
    found = []
    if suspects := {each.queue.name: each for each in queues if each.lacks_worker and not each.queue.is_paused}:
        served = [each.queue.name for each in queues if each.queue.name not in suspects]
        found = find_unserved_queues(open_caller_gateway(queues[0].queue._state.db), served)
    unserved = [
        descriptions.describe_waiting_queue(each, suspects[each.name].paused_on)
        for each in found
        if each.name in suspects
    ]
    yield from unserved
    is_used = any(
        get_settings().database_of(each.queue.name, each.queue._state.db) == each.queue._state.db for each in queues
    )
    if is_used and not (unserved or has_workers):
        jobs = sum(each.unrecovered for each in queues)
        text = ngettext("%s job awaits recovery", "%s jobs await recovery", jobs) % f"{jobs:,}"
        yield descriptions.describe_no_workers().with_details(text if jobs else None)


def _unknown_types(jobs: Rows, scanned: int) -> Iterator[Problem]:
    if not jobs.query.is_empty():
        # Limited staff would read past all other tenants' pending jobs.
        for each in find_unknown_types(open_caller_gateway(jobs.db), scanned, only_parked=is_limited()):
            yield descriptions.describe_unknown_type(each.name)


def _stalled_jobs(jobs: Rows, queues: Sequence[QueueStatus]) -> Iterator[Problem]:
    if jobs.query.is_empty() or is_limited():  # A stall counts the jobs of all tenants.
        return
    if not any(each.workers and each.has_jobs for each in queues):
        return
    gateway = open_caller_gateway(jobs.db)
    for each in list_stalls(gateway)[: SHOWN + 1]:
        if jobs.filter(pk=each.id).exists():
            yield describe_stall(gateway, each)


def _overdue_jobs(jobs: Rows) -> Iterator[Problem]:
    ids = [] if jobs.query.is_empty() else list_overdue_ids(jobs.db)
    if ids and (count := jobs.filter(has_id(ids)).count()):
        yield descriptions.describe_overdue_jobs(count, bound=count if len(ids) >= MAX_OVERDUE else None)


def _long_tasks(jobs: Rows, queues: Sequence[QueueStatus]) -> Iterator[Problem]:
    if jobs.query.is_empty() or not any(each.depths[JobState.RUNNING].jobs for each in queues):
        return
    if not (tasks := list_long_tasks(open_caller_gateway(jobs.db))):
        return
    visible = dict(jobs.filter(has_id([each.id for each in tasks])).values_list("pk", Clock()))
    for each in tasks:
        if now := visible.get(each.id):
            age = _("running for %(duration)s") % {"duration": _between(each.started_at, now)}
            yield descriptions.describe_long_task(each.job_type, each.id).with_details(age)


def _paused_queues(queues: Sequence[QueueStatus]) -> Iterator[Problem]:
    for queue in (status.queue for status in queues if status.queue.is_paused):
        age = _("for %(duration)s") % {"duration": _between(queue.paused_at, queue.read_at)}
        problem = descriptions.describe_paused_queue(queue.name, queue.pk)
        yield problem.with_details(age, queue.paused_by, queue.pause_reason)


def _slow_queues(queues: Sequence[QueueStatus], latencies: Mapping[str, Latency]) -> Iterator[Problem]:
    for status in queues:
        queue, latency = status.queue, latencies.get(status.queue.name)
        if latency and not queue.is_paused and latency.is_missed(wait := status.wait_seconds):
            problem = descriptions.describe_slow_queue(
                queue.name, queue.pk, latency.objective_seconds, latency.burn_rate_1h, wait
            )
            if status.paused_on:
                problem = problem._replace(
                    command=descriptions.describe_paused_workers(queue.name, status.paused_on).command
                )
            yield problem


def find_open_breakers(breakers: Rows) -> Rows:
    """Return the breakers that are open or half-open, by name."""
    return breakers.filter(state__gt=BreakerState.CLOSED).order_by("name")


def _open_breakers(breakers: Rows) -> Iterator[Problem]:
    columns = find_open_breakers(breakers).values_list("pk", "name", "state", "change_reason", "changed_at", Clock())
    for pk, name, state, reason, changed_at, now in columns[: SHOWN + 1]:
        label = state_label(BreakerState(state).label)
        age = _("%(state)s for %(duration)s") % {"state": label, "duration": _between(changed_at, now)}
        yield descriptions.describe_open_breaker(name, pk).with_details(age, reason)


def find_quarantined_types(job_types: Rows) -> Rows:
    quarantined = job_types.filter(quarantined_at__isnull=False).order_by("name")
    return quarantined.values_list("pk", "name", "quarantine_reason", named=True)


def describe_quarantine(row: Any) -> Problem:
    """Describe a row of ``find_quarantined_types()``."""
    return descriptions.describe_quarantined_type(row.name, row.pk).with_details(row.quarantine_reason)


def _describe_error(error: OpenError) -> Problem:
    if error.is_new:
        age = _("new, first seen %(duration)s ago") % {"duration": _between(error.first_seen_at, error.read_at)}
    else:
        age = _("last seen %(duration)s ago") % {"duration": _between(error.last_seen_at, error.read_at)}
    failures = ngettext("%(count)s failed attempt", "%(count)s failed attempts", error.failures)
    retrying = ngettext("%(count)s job is being retried", "%(count)s jobs are being retried", error.retrying.jobs)
    problem = descriptions.describe_error(error.fingerprint, error.error_class, error.job_types, error.dead_letters)
    return problem.with_details(
        " ".join((error.message_start or "").split()),
        retrying % {"count": error.retrying} if error.retrying.jobs else None,
        failures % {"count": number_format(error.failures, force_grouping=True)},
        age,
    )


def find_schedules(schedules: Rows, condition: Q) -> Rows:
    """Return the enabled schedules that match ``IS_LATE`` or ``IS_FAILING``, with the time as ``read_at``."""
    found: Rows = schedules.filter(condition, is_enabled=True, removed_at__isnull=True).annotate(
        read_at=Clock(),
        tenant_name=Subquery(Tenant.objects.using(None).filter(pk=OuterRef("tenant_id")).values("name")),
    )
    return found


def _late_schedules(schedules: Rows) -> Iterator[Problem]:
    rows = find_schedules(schedules, IS_LATE | IS_FAILING).order_by("next_run_at", "pk")
    columns = rows.values_list("pk", "name", "tenant_name", "failures", "wake_at", "read_at", named=True)
    return map(describe_schedule, columns[: SHOWN + 1])


def describe_schedule(row: Any) -> Problem:
    """Describe a row of ``find_schedules()``."""
    if row.failures:
        detail = ngettext("%s attempt to enqueue it failed", "%s attempts to enqueue it failed", row.failures)
        detail %= f"{row.failures:,}"
    else:
        detail = _("due %(duration)s ago") % {"duration": _between(row.wake_at, row.read_at)}
    tenant = None if row.tenant_name == DEFAULT_TENANT else _("tenant %(name)s") % {"name": row.tenant_name}
    return descriptions.describe_late_schedule(row.name, row.pk).with_details(tenant, detail)


def encode_unserved_queue(queue: UnservedQueue) -> dict[str, Any]:
    waiting = min(queue.jobs, MAX_DUE_JOBS)
    return {"name": queue.name, "waiting": waiting, "wait_seconds": queue.wait_seconds, "job_types": queue.job_types}


@dataclass(frozen=True, slots=True)
class NewDeadLetterSummary:
    fingerprint: str | None
    error_class: str | None
    job_type: str
    count: int


def list_new_dead_letters(database: str) -> list[NewDeadLetterSummary]:
    """Count the last day's dead letters by error and job type, except those of muted errors. Most jobs first."""
    return [
        NewDeadLetterSummary(
            write_fingerprint(each.fingerprint) if each.fingerprint else None,
            each.error_class,
            each.job_type,
            each.jobs,
        )
        for each in count_new_dead_letters(open_caller_gateway(database))
    ]


def describe_new_dead_letters(found: Sequence[NewDeadLetterSummary]) -> str:
    total = sum(each.count for each in found)
    return f"{'At least ' if total >= MAX_DEAD_LETTERS else ''}{counted(total, 'dead letter')} in the last 24 hours"


def _between(start: datetime, end: datetime) -> str:
    return describe_seconds((end - start).total_seconds())
