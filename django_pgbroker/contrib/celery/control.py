"""Answer ``app.control`` and ``inspect()`` for ``pgbroker_worker`` from the database, in the calling process."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from types import SimpleNamespace
from typing import Any, NamedTuple

from celery.utils.functional import maybe_list
from celery.worker.control import Panel
from django.db import transaction
from django.db.models import Exists, F, OuterRef, Q, QuerySet, Subquery, TextField
from django.db.models.functions import Cast
from kombu import Queue
from kombu.exceptions import SerializationError, SerializerNotInstalled
from kombu.matcher import match

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery import revocations
from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.connections import use_database
from django_pgbroker.contrib.celery.job_types import import_tasks
from django_pgbroker.contrib.celery.names import node_name, task_tag
from django_pgbroker.contrib.celery.queues import find_job_queue, load_default_name
from django_pgbroker.contrib.celery.recording.queues import is_recorder
from django_pgbroker.contrib.celery.reporting import make_request, read_message
from django_pgbroker.domain.internal_headers import CELERY_HEADER
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.worker_status import LOST_AFTER_HEARTBEATS
from django_pgbroker.models import Job, JobPayload, Worker
from django_pgbroker.models import Queue as JobQueue
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.jobs import PREFETCHED
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.queries.tags import jobs_for
from django_pgbroker.store.celery_messages import find_control_privileges

#: The most tasks that a command lists from each database.
MAX_LISTED = 10_000

_PURGE_BATCH = 1_000

#: The workers on each host, by the host's name in Celery.
type Nodes = Mapping[str, list[Worker]]

_REPLACEMENTS = {
    "shutdown": "pgbroker_workers drain",
    "rate_limit": "pgbroker_limits",
    "cancel_consumer": "pgbroker_queues pause",
    "add_consumer": "pgbroker_queues resume",
    **dict.fromkeys(("pool_grow", "pool_shrink", "autoscale", "pool_restart"), "pgbroker_workers"),
}


#: These are stored in the database, so they need no worker, and a producer can use them.
_REVOCATIONS = ("revoke", "revoke_by_stamped_headers")

#: Celery's workers don't hold the tasks that are waiting, so the database lists them.
_ABOUT_WAITING_TASKS = ("scheduled", "query_task")

#: Monitors send these to whoever is listening.
_FOR_EVENTS = ("heartbeat", "enable_events", "disable_events")


class Answer(NamedTuple):
    """A reply for each host with a live ``pgbroker_worker``, and whether to send the command to Celery's workers."""

    replies: list[dict[str, Any]]
    has_celery_workers: bool
    waiting_tasks: Any = None


def run_command(command: Mapping[str, Any]) -> Answer:
    if get_settings().inline:
        raise NotImplementedError("Celery's control commands don't work with PGBROKER['INLINE'], which has no workers.")
    return use_database(partial(_run, command))


def _run(command: Mapping[str, Any]) -> Answer:
    method, arguments = command["method"], command["arguments"]
    may_list, may_send = find_control_privileges(open_caller_gateway(get_settings().database))
    workers = _find_workers() if may_list else []
    celery_names = {each.name for each in workers if each.is_celery}
    is_broadcast = may_send and bool(celery_names)
    if (celery_names or not may_list) and not may_send and method not in _REVOCATIONS:
        raise PermissionError("Only the database roles operator and worker can send commands to Celery's workers.")
    nodes = _group_by_node(workers, celery_names)
    if method not in _COMMANDS:
        if nodes and method not in _FOR_EVENTS and not _has_had_celery_workers():
            hint = f"Run `manage.py {_REPLACEMENTS[method]}`" if method in _REPLACEMENTS else "Use the admin"
            raise NotImplementedError(
                f"pgbroker_worker doesn't support Celery's control command {method!r}. {hint}, or run `celery worker`."
            )
        return Answer([], is_broadcast)
    if method == "revoke":
        arguments = {**arguments, "celery_node": min(celery_names) if is_broadcast else None}
    if is_broadcast and not nodes and method in _ABOUT_WAITING_TASKS:
        return Answer([], is_broadcast, _COMMANDS[method]({"": []}, **arguments)[""])
    replies = _COMMANDS[method](nodes, **arguments) if nodes or method in _REVOCATIONS else {}
    return Answer([{name: replies[name]} for name in nodes if is_addressed(name, command)], is_broadcast)


def is_for_all_workers(command: Mapping[str, Any]) -> bool:
    return not (command.get("destination") or (command.get("pattern") and command.get("matcher")))


def is_addressed(name: str, command: Mapping[str, Any]) -> bool:
    if destination := command.get("destination"):
        return name in destination
    return is_for_all_workers(command) or bool(match(name, command["pattern"], command["matcher"]))


def _find_workers() -> list[Worker]:
    with revocations.all_visible_tenants():
        return [
            worker
            for alias in get_settings().databases
            for worker in Worker.objects.using(alias).running().annotate(now=Clock()).order_by("id")
            if (worker.now - worker.heartbeat_at).total_seconds() <= LOST_AFTER_HEARTBEATS * worker.heartbeat_seconds
            and not is_recorder(worker)
        ]


def _has_had_celery_workers() -> bool:
    """If so, they may only be restarting, and no other broker reports a command that nobody receives."""
    return Worker.objects.using(get_settings().database).filter(is_celery=True).exists()


def _group_by_node(workers: list[Worker], celery_names: set[str]) -> Nodes:
    nodes = defaultdict(list)
    for worker in workers:
        if not worker.is_celery:
            name = node_name(worker.hostname)
            nodes[f"pgbroker@{worker.hostname}" if name in celery_names else name].append(worker)
    return dict(nodes)


def _find_tasks(condition: Q) -> Iterator[tuple[Job, Any]]:
    """Yield the matching jobs of Celery tasks, each with its request."""
    for alias in get_settings().databases:
        jobs = Job.objects.using(alias).filter(condition, payload__headers__has_key=CELERY_HEADER)
        jobs = jobs.exclude(worker__is_celery=True).annotate(
            hostname=F("worker__hostname"), stored=Cast("payload__arguments", TextField())
        )
        with revocations.all_visible_tenants():
            found = list(jobs.order_by()[:MAX_LISTED])
        for job in found:
            with suppress(SerializationError, SerializerNotInstalled):  # It will be a dead letter.
                request = make_request(read_message(job.stored), hostname=node_name(job.hostname or ""))
                if job.state == JobState.RUNNING:
                    request.time_start = (job.started_at or job.leased_at).timestamp()
                yield job, request


def _by_node(nodes: Nodes, tasks: Iterator[tuple[Job, Any]], describe: Callable[[Job, Any], object]) -> dict[str, Any]:
    """Group tasks by their host. Waiting jobs belong to no worker, so the first host lists them."""
    grouped = defaultdict(list)
    names = {worker.id: name for name, workers in nodes.items() for worker in workers}
    for job, request in tasks:
        name = names.get(job.worker_id) if job.worker_id else next(iter(nodes))
        if name is not None:
            grouped[name].append(describe(job, request))
    return grouped


def _active(nodes: Nodes, safe: bool | None = None, **_: Any) -> Mapping[str, Any]:
    tasks = _find_tasks(Q(state=JobState.RUNNING) & ~PREFETCHED)
    return _by_node(nodes, tasks, lambda _, request: request.info(safe=safe))


def _reserved(nodes: Nodes, **_: Any) -> Mapping[str, Any]:
    return _by_node(nodes, _find_tasks(PREFETCHED), lambda _, request: request.info())


def _scheduled(nodes: Nodes, **_: Any) -> Mapping[str, Any]:
    def describe(job: Job, request: Any) -> dict[str, Any]:
        return {"eta": job.available_at.isoformat(), "priority": job.priority, "request": request.info()}

    return _by_node(nodes, _find_tasks(Q(state=JobState.SCHEDULED)), describe)


def _query_task(nodes: Nodes, ids: Any, **_: Any) -> Mapping[str, Any]:
    def describe(job: Job, request: Any) -> tuple[str, Any]:
        state = {JobState.RUNNING: "active", JobState.SCHEDULED: "scheduled"}.get(JobState(job.state), "reserved")
        return request.id, (state, request.info())

    with revocations.all_visible_tenants():
        job_ids = [handle.id for each in maybe_list(ids) for handle in jobs_for(task_tag(each))]
    grouped = _by_node(nodes, _find_tasks(Q(pk__in=job_ids)), describe)
    return {name: dict(grouped[name]) for name in nodes}


def _stats(nodes: Nodes, **_: Any) -> Mapping[str, Any]:
    return {
        name: {
            "pid": workers[0].process_id,
            "uptime": round((datetime.now(UTC) - workers[0].started_at).total_seconds()),
            "broker": {"transport": "pgbroker"},
            "pool": {
                "max-concurrency": sum(each.concurrency for each in workers),
                "processes": [each.process_id for each in workers],
            },
        }
        for name, workers in nodes.items()
    }


def _active_queues(nodes: Nodes, **_: Any) -> Mapping[str, Any]:
    app = get_app()
    load_default_name()
    celery_names = defaultdict(list)
    for name in dict.fromkeys((*app.amqp.queues, app.conf.task_default_queue)):
        celery_names[find_job_queue(name)].append(name)
    return {
        node: [
            (app.amqp.queues.get(name) or Queue(name, routing_key=name)).as_dict(recurse=True)
            for served in sorted({served for each in workers for served in each.queues})
            for name in celery_names.get(served, [served])
        ]
        for node, workers in nodes.items()
    }


def _find_waiting(celery_queue: str) -> QuerySet[Job]:
    """Return the tasks in a queue that are due but have not started. Other jobs in the same queue are left out."""
    use_database(load_default_name)
    queue = find_job_queue(celery_queue)
    is_task = Exists(JobPayload.objects.filter(job_id=OuterRef("pk"), headers__has_key=CELERY_HEADER))
    queue_id = Subquery(JobQueue.objects.filter(name=queue).values("pk")[:1])
    jobs: QuerySet[Job] = Job.objects.using(get_settings().database_of(queue))
    return jobs.filter(is_task, queue_id=queue_id, state__in=(JobState.PENDING, JobState.PARKED))


def count_waiting(celery_queue: str) -> int:
    with revocations.all_visible_tenants():
        return use_database(_find_waiting(celery_queue).count)


def purge(celery_queue: str) -> int:
    """Cancel the waiting tasks of a queue, and return their number. As in Celery, their results stay ``PENDING``."""
    jobs = _find_waiting(celery_queue)

    def cancel_batch() -> int:
        with transaction.atomic(jobs.db):
            # The lock keeps a worker from starting the jobs, which cancelling would then interrupt.
            ids = list(jobs.select_for_update(skip_locked=True).values_list("pk", flat=True)[:_PURGE_BATCH])
            return revocations.cancel_for_celery(ids, "purged", jobs.db) if ids else 0

    with revocations.all_visible_tenants():
        return sum(iter(partial(use_database, cancel_batch), 0))


def _revoke(
    nodes: Nodes, task_id: Any, celery_node: str | None, terminate: bool = False, **_: Any
) -> Mapping[str, Any]:
    task_ids = maybe_list(task_id) or []
    revocations.revoke(task_ids, terminate=terminate, celery_node=celery_node)
    return dict.fromkeys(nodes, {"ok": f"tasks {set(task_ids)} flagged as revoked"})  # noqa: RUF024


def _revoke_by_stamps(nodes: Nodes, headers: Any, terminate: bool = False, **_: Any) -> Mapping[str, Any]:
    if isinstance(headers, list):  # From the command line.
        headers = dict(each.split("=", 1) for each in headers)
    keys = set(revocations.stamp_keys(headers))
    revocations.store_revocations(keys)
    if terminate:
        running = [request for _, request in _find_tasks(Q(state=JobState.RUNNING))]
        task_ids = [each.id for each in running if not keys.isdisjoint(revocations.stamp_keys(each.stamps))]
        revocations.revoke(task_ids, terminate=True)
    reply = f"headers {headers} revoked" if terminate else f"headers {headers} flagged as revoked, but not terminated"
    return dict.fromkeys(nodes, {"ok": reply})  # noqa: RUF024


def _ask_celery(name: str, nodes: Nodes, **arguments: Any) -> Mapping[str, Any]:
    """Use Celery's own implementation of a command that only needs the app. Workers run the same code."""
    app = get_app()
    if name == "registered":
        import_tasks(app)
    return dict.fromkeys(nodes, Panel.data[name](SimpleNamespace(app=app), **arguments))


_COMMANDS: dict[str, Callable[..., Mapping[str, Any]]] = {
    **{name: partial(_ask_celery, name) for name in ("ping", "registered", "conf", "report")},
    "active": _active,
    "active_queues": _active_queues,
    "query_task": _query_task,
    "reserved": _reserved,
    "revoke": _revoke,
    "revoke_by_stamped_headers": _revoke_by_stamps,
    "revoked": lambda nodes, **_: dict.fromkeys(nodes, revocations.list_revoked_ids(MAX_LISTED)),
    "scheduled": _scheduled,
    "stats": _stats,
}
