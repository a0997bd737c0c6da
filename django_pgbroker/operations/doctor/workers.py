"""Check the workers, and look for queues, job types and maintenance tasks that no worker serves."""

import sys
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.formatting import counted, describe_age
from django_pgbroker.domain.names import INTERNAL_JOB_TYPES, OUTBOX_QUEUE, is_delivery
from django_pgbroker.domain.options import NO_OPTIONS
from django_pgbroker.domain.worker_status import WorkerStatus
from django_pgbroker.models import Queue, Worker
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.doctor.finding import CheckContext, Finding, Level, graded, level_for, report
from django_pgbroker.operations.enqueue.prepare import resolve_options
from django_pgbroker.operations.problems.descriptions import describe_no_workers, describe_unknown_type
from django_pgbroker.operations.queries.overview import (
    UNKNOWN_TYPES_BATCH,
    count_live_workers,
    list_queues,
    list_workers,
)
from django_pgbroker.registry import registry
from django_pgbroker.store.doctor import count_pending_versions
from django_pgbroker.store.live_workers import list_served_queues
from django_pgbroker.store.problems import find_unserved_queues
from django_pgbroker.store.unknown_types import (
    count_undeclared_tasks,
    find_undeclared_types,
    find_unknown_types,
    find_unserved_types,
)

#: Smaller clock differences can be caused by network latency.
_SKEW_WARNING_SECONDS = 2.0
_SKEW_ALARM_SECONDS = 60.0

_MOVE_TASKS = (
    "If Celery now uses another broker, move its tasks there with `manage.py pgbroker_move_tasks pgbroker:// URL`."
)


def check_workers(context: CheckContext) -> Finding:
    """Check that workers are running, and that none were lost in the last hour."""
    workers = list_workers(context.database)
    live, lost = count_live_workers(workers), [worker for worker in workers if worker.presence is WorkerStatus.LOST]
    figures = {
        "live": live,
        "lost": [{"id": w.id, "name": w.name, "hostname": w.hostname, "process_id": w.process_id} for w in lost],
    }
    if not live:
        waiting = any(queue.pending for queue in list_queues(context.database))
        problem = describe_no_workers().with_details("jobs are waiting" if waiting else None)
        return report(Level.ALARM if waiting else Level.WARNING, [problem], context, figures)
    if lost:
        latest = min(lost, key=lambda worker: worker.heartbeat_seconds_ago)
        return Finding(
            Level.WARNING,
            f"{counted(live, 'worker is', 'workers are')} running and {counted(len(lost), 'was', 'were')} lost in the "
            f"last hour. The latest was {latest.name} ({latest.hostname}:{latest.process_id}), last seen "
            f"{describe_age(latest.heartbeat_seconds_ago)}.",
            "Jobs of lost workers are recovered automatically. Check the host's logs for an out-of-memory (OOM) "
            "kill, a network failure or a forced stop.",
            figures,
        )
    return Finding(
        Level.OK,
        f"{counted(live, 'worker is', 'workers are')} running. None were lost in the last hour.",
        figures=figures,
    )


def check_maintenance(context: CheckContext) -> Finding:
    """Check that maintenance tasks are running, judging by the age of the queue samples."""
    queues = list_queues(context.database)
    stale = [queue.name for queue in queues if queue.is_stale]
    figures = {"stale_queues": stale}
    if not queues:
        return Finding(Level.OK, "No queues yet.", figures=figures)
    if len(stale) == len(queues):
        return Finding(
            Level.ALARM if any(queue.has_jobs for queue in queues) else Level.WARNING,
            "Maintenance tasks are not running: no queue was sampled recently. Expired leases are not recovered and "
            "scheduled jobs don't start.",
            "Start a worker without --no-maintenance, or run `manage.py pgbroker_reaper` and `manage.py "
            "pgbroker_scheduler`.",
            figures,
        )
    if stale:
        return Finding(
            Level.WARNING,
            f"Maintenance tasks are falling behind: {len(stale)} of {len(queues)} queues "
            f"{'was' if len(stale) == 1 else 'were'} not sampled recently.",
            "Search the worker logs for maintenance.failed and see the `lock_waits` check.",
            figures,
        )
    return Finding(
        Level.OK,
        f"Maintenance tasks are running: {counted(len(queues), 'queue was', 'queues were')} sampled recently.",
        figures=figures,
    )


def check_unknown_types(context: CheckContext) -> Finding:
    """Check for waiting jobs of a type that no live worker handles."""
    unknown = find_unknown_types(open_caller_gateway(context.database), UNKNOWN_TYPES_BATCH)
    uses_celery = any(each.is_celery_task for each in registry.all())
    tasks = [] if uses_celery else count_undeclared_tasks(open_caller_gateway(context.database), registry.names())
    figures = {each.name: each.waiting for each in unknown}
    figures |= {name: count for name, count, has_worker in tasks if not has_worker}
    if not figures and tasks and sys.modules.get("celery"):  # Their worker may be stopping, or just have been killed.
        names, counts, _ = zip(*tasks, strict=True)
        unfinished = counted(sum(counts), "Celery task is", "Celery tasks are")
        summary = f"This project doesn't use pgbroker://, but {unfinished} unfinished: {', '.join(names)}."
        return Finding(Level.NOTICE, summary, _MOVE_TASKS, figures)
    if not figures:
        return Finding(Level.OK, "No waiting jobs have an unknown type.", figures=figures)
    finding = report(Level.WARNING, [describe_unknown_type(*each) for each in figures.items()], context, figures)
    return replace(finding, remedy=f"{finding.remedy} {_MOVE_TASKS}") if tasks else finding


def check_unserved_types(context: CheckContext) -> Finding:
    """Check for job types that the workers of their queue exclude with ``--queues`` or ``--types``."""
    unserved = find_unserved_types(open_caller_gateway(context.database), UNKNOWN_TYPES_BATCH)
    figures = {"untaken": [{"queue": each.queue, "job_type": each.name, "waiting": each.waiting} for each in unserved]}
    if not unserved:
        return Finding(Level.OK, "No waiting jobs are excluded by the workers of their queue.", figures=figures)
    problems = [describe_unknown_type(each.name, each.waiting, each.queue) for each in unserved]
    return report(Level.WARNING, problems, context, figures)


def check_versions(context: CheckContext) -> Finding:
    """Check for pending jobs with a newer version than this code, which is assumed to be the workers' code."""
    newer = [
        {"job_type": name, "version": version, "waiting": count}
        for name, version, count in count_pending_versions(context.gateway, UNKNOWN_TYPES_BATCH)
        if (known := registry.find(name)) and version > known.version
    ]
    if not newer:
        return Finding(Level.OK, "No pending jobs have a newer version than this code.", figures={"newer": newer})
    listed = ", ".join(f"{each['job_type']} version {each['version']}" for each in newer)
    return Finding(
        Level.WARNING,
        f"Pending jobs have a newer version than this code: {listed}.",
        "Deploy workers with that version, or cancel the jobs.",
        {"newer": newer},
    )


def check_clocks(context: CheckContext) -> Finding:
    """Check the clock skew between the live workers and the database."""
    workers = Worker.objects.using(context.database).running().filter(clock_skew_seconds__isnull=False)
    skews = {f"{worker.name} ({worker.hostname})": worker.clock_skew_seconds or 0.0 for worker in workers}
    if not skews:
        return Finding(Level.OK, "No live worker has reported its clock.", figures={})
    worst = max(skews, key=lambda name: abs(skews[name]))
    level = level_for(abs(skews[worst]), _SKEW_WARNING_SECONDS, _SKEW_ALARM_SECONDS)
    return graded(
        level,
        f"The largest clock skew is {skews[worst]:+.2f} s, on worker {worst}.",
        "Enable time synchronization (chrony or ntpd) on that host. Jobs use the database clock, but timestamps "
        "that your handlers generate will be wrong.",
        dict(skews),
    )


def list_undeclared_types(database: str) -> list[str]:
    """Return the types of waiting jobs that neither this code nor a live worker has. ``--types`` has no effect."""
    return find_undeclared_types(open_caller_gateway(database), registry.names())


def list_queues_to_serve(database: str, own_queues: Collection[str], needed: Collection[str] = ()) -> list[str]:
    """Return the unpaused queues without a live worker that have due jobs, are a default or are ``needed``."""
    gateway = open_caller_gateway(database)
    paused = Queue.objects.using(database).filter(paused_at__isnull=False).values_list("name", flat=True)
    ignored = {*own_queues, *paused, *list_served_queues(gateway)}
    routed = {*needed, *(_find_default_queues(database) if database in get_settings().databases else ())}
    return sorted((routed - ignored) | {each.name for each in find_unserved_queues(gateway, ignored | routed)})


def _find_default_queues(database: str) -> set[str]:
    found = {OUTBOX_QUEUE} if get_settings().uses_outbox else set()
    for job_type in registry.all():
        if job_type.name not in INTERNAL_JOB_TYPES and not is_delivery(job_type.name):
            with suppress(PgbrokerError):  # Enqueueing reports an invalid default.
                found.add(resolve_options(job_type, NO_OPTIONS, get_settings()).queue)
    return {queue for queue in found if get_settings().database_of(queue, database) == database}
