"""The worker table: registration, heartbeats, control commands and lost workers."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from django_pgbroker.domain.records import ControlCommands, Suspensions
from django_pgbroker.domain.worker_status import WorkerStatus, decide_worker_status
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: How long ``--until-empty`` waits for a retry. This covers five of the default attempts.
_AWAITED_RETRY_SECONDS = 30.0


def register_worker(
    gateway: Gateway,
    *,
    name: str,
    hostname: str,
    process_id: int,
    version: str,
    queues: Mapping[str, int],
    job_type_ids: Iterable[int],
    concurrency: int,
    heartbeat_seconds: float,
    registration: str | None = None,
    is_celery: bool = False,
    at_most_once_type_ids: Iterable[int] = (),
) -> tuple[int, float]:
    """Insert a row for this process. Return its ID and the database's time in epoch seconds.

    Every start gets a new row, even if the name is the same.
    """
    worker_id, epoch_seconds = gateway.fetch_one(
        "register_worker",
        {
            "name": name,
            "hostname": hostname,
            "process_id": process_id,
            "version": version,
            "queues": json.dumps(queues),
            "job_type_ids": array_of_integers(job_type_ids),
            "concurrency": concurrency,
            "heartbeat_seconds": heartbeat_seconds,
            "registration": registration,
            "is_celery": is_celery,
            "at_most_once_type_ids": array_of_integers(at_most_once_type_ids),
        },
    )
    return worker_id, epoch_seconds


def set_worker_queues(
    gateway: Gateway,
    worker_id: int,
    registration: str | None,
    queues: Mapping[str, int],
    job_type_ids: Iterable[int],
    *,
    at_most_once_type_ids: Iterable[int] = (),
) -> bool:
    """Store a worker's queues, their weights and its job types. Return ``False`` if its row is missing or locked."""
    params = {"worker_id": worker_id, "registration": registration, "queues": json.dumps(queues)}
    types = {
        "job_type_ids": array_of_integers(job_type_ids),
        "at_most_once_type_ids": array_of_integers(at_most_once_type_ids),
    }
    return bool(gateway.execute("set_worker_queues", {**params, **types}))


def record_heartbeat(
    gateway: Gateway,
    worker_id: int,
    *,
    running_count: int,
    concurrency: int,
    wall_clock: float,
    is_draining: bool = False,
    registration: str | None = None,
    claim_p99_seconds: float | None = None,
    full_executors: Iterable[str] = (),
    seconds_since_delay: float | None = None,
) -> ControlCommands | None:
    """Record a heartbeat and return the worker's control commands, or ``None`` if its row is missing or locked.

    Args:
        wall_clock: The process's own time in epoch seconds, to detect clock skew.
        registration: The value that was passed to ``register_worker()``.
        claim_p99_seconds: The 99th percentile of recent claim durations, if there were enough claims.
        full_executors: The executors that have no free slot, and the rest of ``LiveWorker.notes``.
        seconds_since_delay: The time since a slow transfer last delayed the worker's jobs.
    """
    params = {
        "worker_id": worker_id,
        "seconds_since_delay": seconds_since_delay,
        "claim_p99_seconds": claim_p99_seconds,
        "full_executors": array_of_texts(full_executors),
        "running_count": running_count,
        "concurrency": concurrency,
        "wall_clock": wall_clock,
        "is_draining": is_draining,
        "registration": registration,
    }
    rows = gateway.fetch("record_heartbeat", params)
    if not rows:
        return None
    drain, stop, epoch_seconds, concurrency, paused_queues, stack_tokens, suspensions = rows[0]
    return ControlCommands(
        drain,
        stop,
        epoch_seconds,
        concurrency,
        frozenset(paused_queues),
        _read_suspensions(suspensions),
        frozenset(stack_tokens or ()),
    )


def try_maintenance_lease(
    gateway: Gateway, worker_id: int, group: int, count: int, seconds: float, *, preferred: int | None = None
) -> tuple[bool, float]:
    """Return whether the worker is one of ``count`` to run maintenance, and when to ask again (within ``seconds``)."""
    params = {"worker_id": worker_id, "group": group, "count": count, "seconds": float(seconds), "preferred": preferred}
    with gateway.pipelined_transaction():
        gateway.send("limit_lock_wait")
        answer = gateway.send("try_maintenance_lease", params)
    return answer.fetchall()[0]


def _read_suspensions(found: Mapping[str, list[int]]) -> Suspensions:
    names = ("types", "queues", "probes", "quarantined", "muted")
    return Suspensions(*(frozenset(found[name]) for name in names))


def is_registered(gateway: Gateway, worker_id: int, registration: str | None) -> bool:
    """Return whether the worker's row exists and was created with ``registration``."""
    return bool(gateway.fetch_one("is_registered", {"worker_id": worker_id, "registration": registration})[0])


def mark_worker_stopped(gateway: Gateway, worker_id: int, reason: str, registration: str | None = None) -> None:
    gateway.execute("mark_worker_stopped", {"worker_id": worker_id, "reason": reason, "registration": registration})


def terminate_backend(gateway: Gateway, process_id: int) -> None:
    """Terminate the backend of a lost connection that had the same ``application_name``, and wait for it to exit."""
    with gateway.transaction():
        gateway.execute("use_login_role")
        gateway.execute("terminate_backend", {"process_id": process_id})


def find_pending_types(gateway: Gateway | CallerGateway, queue_id: int) -> list[str]:
    """Return the job types among the first thousand pending jobs of a queue."""
    return sorted(name for (name,) in gateway.fetch("find_pending_types", {"queue_id": queue_id}))


def find_retry_types(gateway: Gateway, queue_id: int) -> list[str]:
    """Return the job types that wait for a retry, among the first thousand scheduled jobs of a queue."""
    return sorted(name for (name,) in gateway.fetch("find_retry_types", {"queue_id": queue_id}))


def has_unfinished_work(
    gateway: Gateway, queue_id: int, versions: Mapping[int, int], *, only_due: bool = False
) -> bool:
    """Return whether a queue has unfinished jobs of these types. ``versions`` maps type IDs to maximum versions."""
    params = {
        "queue_id": queue_id,
        "job_type_ids": array_of_integers(versions),
        "versions": array_of_integers(versions.values()),
    }
    if only_due:
        return bool(gateway.fetch_one("find_due_work", params)[0])
    return bool(gateway.fetch_one("find_unfinished_work", {**params, "retry_seconds": _AWAITED_RETRY_SECONDS})[0])


@dataclass(frozen=True)
class WorkerControls:
    """A worker's queues and the control commands that it was sent.

    Args:
        end: Why the worker stopped, which can be ``lost``, or ``None`` if it is running.
        drain: Whether it should finish its running jobs and exit.
        stop: Whether it should stop immediately.
        ordered_concurrency: The requested concurrency, or ``None`` for the value that it started with.
        paused_queues: The queues that it should not claim from.
    """

    name: str
    end: str | None
    queues: tuple[str, ...]
    drain: bool
    stop: bool
    ordered_concurrency: int | None
    paused_queues: tuple[str, ...]


def lock_worker(gateway: CallerGateway, worker_id: int) -> WorkerControls | None:
    """Lock a worker's row until the transaction ends. Return ``None`` if it doesn't exist."""
    rows = gateway.fetch_guarded("lock_worker", {"worker_id": worker_id})
    if not rows:
        return None
    age, interval, name, end, queues, drain, stop, requested, paused = rows[0]
    if decide_worker_status(age, interval, has_stopped=end is not None, is_draining=False) is WorkerStatus.LOST:
        end = WorkerStatus.LOST.value
    return WorkerControls(name, end, _read_queue_names(queues), drain, stop, requested, _read_queue_names(paused))


def set_worker_controls(gateway: CallerGateway, worker_id: int, controls: WorkerControls) -> None:
    """Store control commands for a worker. Call ``lock_worker()`` first."""
    params = {
        "worker_id": worker_id,
        "drain": controls.drain,
        "stop": controls.stop,
        "concurrency": controls.ordered_concurrency,
        "paused_queues": json.dumps(controls.paused_queues),
    }
    gateway.execute("set_worker_controls", params)


def _read_queue_names(names: Any) -> tuple[str, ...]:
    """Return the names in a jsonb value, which Django's connections return as text."""
    return tuple(json.loads(names) if isinstance(names, str) else names)


class LostWorker(NamedTuple):
    """A worker that missed five heartbeats."""

    id: int
    name: str
    silent_seconds: float


def mark_lost_workers(gateway: Gateway, batch: int) -> list[LostWorker]:
    """Mark up to ``batch`` unresponsive workers as stopped, with the reason ``lost``.

    A worker that was only slow clears the mark with its next heartbeat. Reclaiming jobs depends on their leases, not on
    this mark.
    """
    return [LostWorker(*row) for row in gateway.fetch("mark_lost_workers", {"batch": batch})]


def prune_workers(gateway: Gateway, batch: int, days: int) -> int:
    """Delete up to ``batch`` workers that stopped at least ``days`` days ago, and return their number."""
    return gateway.execute("prune_workers", {"batch": batch, "days": days})
