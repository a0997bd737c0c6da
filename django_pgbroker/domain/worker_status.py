"""Derive a worker's status from its heartbeat, and format its queues."""

from collections.abc import Mapping
from enum import StrEnum

#: A worker is considered lost after missing this many heartbeats. Only lease expiry, not this, reclaims its jobs.
LOST_AFTER_HEARTBEATS = 5


class WorkerStatus(StrEnum):
    ALIVE = "alive"
    DRAINING = "draining"
    LOST = "lost"
    STOPPED = "stopped"


def decide_worker_status(
    heartbeat_age_seconds: float,
    heartbeat_seconds: float,
    *,
    has_stopped: bool,
    is_draining: bool,
    stop_reason: str | None = None,
) -> WorkerStatus:
    """Return a worker's status.

    Args:
        heartbeat_age_seconds: The time since its last heartbeat, on the database's clock.
        heartbeat_seconds: Its heartbeat interval.
        has_stopped: Whether the worker or a maintenance task has recorded that it stopped.
        is_draining: Whether it is draining, or was asked to drain or stop.
        stop_reason: The recorded reason. The maintenance task writes ``lost``.
    """
    if has_stopped:
        return WorkerStatus.LOST if stop_reason == WorkerStatus.LOST else WorkerStatus.STOPPED
    if heartbeat_age_seconds > heartbeat_seconds * LOST_AFTER_HEARTBEATS:
        return WorkerStatus.LOST
    return WorkerStatus.DRAINING if is_draining else WorkerStatus.ALIVE


def describe_queues(queues: object) -> str:
    """Format a worker's queues and their weights as on its command line: ``critical:5, default``."""
    if isinstance(queues, Mapping):
        return ", ".join(name if weight == 1 else f"{name}:{weight}" for name, weight in queues.items())
    if isinstance(queues, list | tuple):
        return ", ".join(str(name) for name in queues)
    return str(queues)
