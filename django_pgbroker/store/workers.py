"""Register workers, and record their heartbeats and their exit."""

import json
from collections.abc import Iterable, Mapping

from django_pgbroker.domain.records import Gates, Orders
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway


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
        },
    )
    return worker_id, epoch_seconds


def beat_worker(
    gateway: Gateway,
    worker_id: int,
    *,
    running_count: int,
    concurrency: int,
    wall_clock: float,
    is_draining: bool = False,
    registration: str | None = None,
    claim_p99_seconds: float | None = None,
) -> Orders | None:
    """Record a heartbeat and return the worker's control commands, or ``None`` if its row is missing or locked.

    Args:
        wall_clock: The process's own time in epoch seconds, to detect clock skew.
        registration: The value that was passed to ``register_worker()``.
        claim_p99_seconds: The 99th percentile of recent claim durations, if there were enough claims.
    """
    params = {
        "worker_id": worker_id,
        "claim_p99_seconds": claim_p99_seconds,
        "running_count": running_count,
        "concurrency": concurrency,
        "wall_clock": wall_clock,
        "is_draining": is_draining,
        "registration": registration,
    }
    rows = gateway.fetch("beat_worker", params)
    if not rows:
        return None
    drain, stop, epoch_seconds, concurrency, paused_queues, gates = rows[0]
    return Orders(drain, stop, epoch_seconds, concurrency, frozenset(paused_queues), _read_gates(gates))


def _read_gates(found: Mapping[str, list[int]]) -> Gates:
    names = ("types", "queues", "probes", "quarantined", "muted")
    return Gates(*(frozenset(found[name]) for name in names))


def is_registered(gateway: Gateway, worker_id: int, registration: str | None) -> bool:
    """Return whether the worker's row exists and was created with ``registration``."""
    return bool(gateway.fetch_one("is_registered", {"worker_id": worker_id, "registration": registration})[0])


def end_worker(gateway: Gateway, worker_id: int, reason: str, registration: str | None = None) -> None:
    gateway.execute("end_worker", {"worker_id": worker_id, "reason": reason, "registration": registration})


def end_backend(gateway: Gateway, process_id: int) -> None:
    """Terminate the backend of a lost connection that had the same ``application_name``, and wait for it to exit."""
    with gateway.transaction():
        gateway.execute("use_login_role")
        gateway.execute("end_backend", {"process_id": process_id})


def find_left_types(gateway: Gateway | CallerGateway, queue_id: int) -> list[str]:
    """Return the job types among the first thousand pending jobs of a queue."""
    return sorted(name for (name,) in gateway.fetch("find_left_types", {"queue_id": queue_id}))


def has_unfinished_work(gateway: Gateway, queue_id: int, versions: Mapping[int, int]) -> bool:
    """Return whether a queue has unfinished jobs of these types. ``versions`` maps type IDs to maximum versions."""
    params = {
        "queue_id": queue_id,
        "job_type_ids": array_of_integers(versions),
        "versions": array_of_integers(versions.values()),
    }
    return bool(gateway.fetch_one("find_unfinished_work", params)[0])
