"""Check that the jobs that schedules will create have a worker and an unpaused queue."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from typing import Any, NamedTuple

from django.db.models import BooleanField, ExpressionWrapper, Q

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.options import JobOptions
from django_pgbroker.models import JobType, Queue, Schedule
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.doctor.finding import CheckContext, Finding, Level
from django_pgbroker.operations.enqueue.prepare import resolve_options
from django_pgbroker.registry import registry
from django_pgbroker.store.live_workers import list_live_workers

#: The maximum number of schedules that are listed for each problem.
_MAX_NAMED = 100

#: The maximum number of schedules to check, starting with those that are due next.
_MAX_CHECKED = 10_000

#: A queue's workers may only run at night, so a missing worker counts only for schedules that are due this soon.
_SOON = timedelta(days=1)

_CALLBACKS = ("on_completed", "on_failed", "on_ended")

_REMEDY = (
    "Start a worker for the job type and queue (`pgbroker_worker --queues`), resume the queue (`pgbroker_queues "
    "resume`), change the schedule's queue (`pgbroker_schedules edit --queue`), or disable the schedule."
)


class _ScheduledJob(NamedTuple):
    """A job that a schedule creates. ``queue`` is ``None`` if this process cannot determine it."""

    schedule: str
    job_type: str
    queue: str | None
    is_soon: bool


class _LiveWorker(NamedTuple):
    """The names of the queues and job types that one live worker handles."""

    queues: frozenset[str]
    job_types: frozenset[str]


class _Problems(NamedTuple):
    """Schedule names, grouped by the reason why their jobs would not run."""

    unknown_types: dict[str, list[str]]
    paused_queues: dict[str, list[str]]
    unserved_queues: dict[str, list[str]]
    unserved_types: dict[tuple[str, str], list[str]]


def check_schedule_targets(context: CheckContext) -> Finding:
    jobs = list(dict.fromkeys(_list_scheduled_jobs(context.database)))
    workers = _read_workers(context.database, {each.job_type for each in jobs})
    problems = _find_problems(jobs, workers, _find_paused(context.database, jobs))
    descriptions = list(_describe(problems))
    figures = _write_figures(problems)
    if not descriptions:
        return Finding(Level.OK, "No enabled schedule targets a paused queue or lacks a worker.", figures=figures)
    more = f"; and {len(descriptions) - 3:,} more" if len(descriptions) > 3 else ""
    return Finding(
        Level.WARNING,
        f"Some schedules create jobs that won't run: {'; '.join(descriptions[:3])}{more}.",
        _REMEDY,
        figures,
    )


def _list_scheduled_jobs(database: str) -> Iterator[_ScheduledJob]:
    is_soon = ExpressionWrapper(Q(next_run_at__lte=Clock() + _SOON), output_field=BooleanField())
    due = Schedule.objects.using(database).active().filter(wake_at__isnull=False).annotate(is_soon=is_soon)
    rows = due.order_by("wake_at", "pk").values_list("name", "definition", "tenant__name", "is_soon")[:_MAX_CHECKED]
    for name, definition, tenant, soon in rows:
        for each in _list_jobs(definition):
            yield _ScheduledJob(name, _canonical(each["job"]), _queue_of(each, tenant), soon)


def _list_jobs(definition: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    """Return the jobs in a stored definition. It isn't parsed, because that would evaluate every calendar."""
    group = definition.get("run_group")
    jobs = [definition] if group is None else [*group["jobs"].values(), *(group.get(each) for each in _CALLBACKS)]
    return (each for each in jobs if each is not None and "job" in each)


def _canonical(job_type: str) -> str:
    known = registry.find(job_type)
    return job_type if known is None else known.name


def _queue_of(job: Mapping[str, Any], tenant: str) -> str | None:
    """Return the job's queue, as far as this process can determine it."""
    known = registry.find(job["job"])
    if known is None:
        return job.get("queue")
    try:
        return resolve_options(known, JobOptions(queue=job.get("queue"), tenant=tenant), get_settings()).queue
    except PgbrokerError:
        return None  # The scheduler reports this error.


def _read_workers(database: str, wanted: Iterable[str]) -> list[_LiveWorker]:
    """Return the queues of each live worker, and the ``wanted`` job types that it handles.

    These jobs aren't due yet, so a restart is no problem.
    """
    names = dict(JobType.objects.using(database).filter(name__in=list(wanted)).values_list("pk", "name"))
    return [
        _LiveWorker(
            each.open_queues | each.restarting_queues, frozenset(names[type_id] for type_id in each.job_type_ids)
        )
        for each in list_live_workers(open_caller_gateway(database), names)
    ]


def _find_paused(database: str, jobs: Iterable[_ScheduledJob]) -> frozenset[str]:
    queues = {each.queue for each in jobs if each.queue is not None}
    paused = Queue.objects.using(database).filter(paused_at__isnull=False, name__in=queues)
    return frozenset(paused.values_list("name", flat=True))


def _find_problems(jobs: Iterable[_ScheduledJob], workers: Sequence[_LiveWorker], paused: frozenset[str]) -> _Problems:
    """Group the schedules by problem. If no worker is live, the ``workers`` check reports that instead."""
    problems = _Problems(defaultdict(list), defaultdict(list), defaultdict(list), defaultdict(list))
    handled = {name for each in workers for name in each.job_types}
    served = {name for each in workers for name in each.queues}
    for each in jobs:
        if workers and each.job_type not in handled:
            _add(problems.unknown_types, each.job_type, each)
        if each.queue is None:
            continue
        if each.queue in paused:
            _add(problems.paused_queues, each.queue, each)
        elif workers and each.is_soon and each.queue not in served:
            _add(problems.unserved_queues, each.queue, each)
        elif workers and each.is_soon and each.job_type in handled and not _has_worker(each, workers):
            _add(problems.unserved_types, (each.queue, each.job_type), each)
    return problems


def _has_worker(job: _ScheduledJob, workers: Iterable[_LiveWorker]) -> bool:
    return any(job.queue in each.queues and job.job_type in each.job_types for each in workers)


def _add[Key](by_key: dict[Key, list[str]], key: Key, job: _ScheduledJob) -> None:
    if job.schedule not in by_key[key][-1:]:
        by_key[key].append(job.schedule)


def _describe(problems: _Problems) -> Iterator[str]:
    for name, names in sorted(problems.unknown_types.items()):
        yield f"no live worker handles {name} ({_summarize_names(names)})"
    for name, names in sorted(problems.unserved_queues.items()):
        yield f"no live worker serves queue {name} ({_summarize_names(names)})"
    for (queue, job_type), names in sorted(problems.unserved_types.items()):
        yield f"no live worker handles {job_type} in queue {queue} ({_summarize_names(names)})"
    for name, names in sorted(problems.paused_queues.items()):
        yield f"queue {name} is paused ({_summarize_names(names)})"


def _write_figures(problems: _Problems) -> dict[str, Any]:
    return {
        "unknown_types": _truncate(problems.unknown_types),
        "paused_queues": _truncate(problems.paused_queues),
        "unserved_queues": _truncate(problems.unserved_queues),
        "untaken": [
            {"queue": queue, "job_type": job_type, "schedules": names[:_MAX_NAMED]}
            for (queue, job_type), names in sorted(problems.unserved_types.items())
        ],
    }


def _truncate(names: Mapping[str, list[str]]) -> dict[str, list[str]]:
    return {key: names[key][:_MAX_NAMED] for key in sorted(names)}


def _summarize_names(names: Sequence[str]) -> str:
    return f"schedule {names[0]!r}" + (f" and {len(names) - 1:,} more" if len(names) > 1 else "")
