"""Derive a worker's status from its heartbeat, decide which jobs it can take, and format its queues."""

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from enum import StrEnum
from typing import NamedTuple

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


def list_open_queues(status: WorkerStatus, queues: Iterable[str], paused_queues: Iterable[str]) -> frozenset[str]:
    """Return the queues that a worker takes jobs from. Every page, command and alert decides by this rule."""
    return frozenset(queues).difference(paused_queues) if status is WorkerStatus.ALIVE else frozenset()


class LiveWorker(NamedTuple):
    """A worker that is alive or draining, as of its last heartbeat.

    Attributes:
        paused_queues: The queues that would be open if an operator hadn't paused them on this worker.
        restarting_queues: Those that a drain has closed so recently that a new worker is probably on its way.
        notes: Its full executors, and the results of ``name_throttle()``, ``name_abandoned()`` and ``describe_code()``.
    """

    id: int
    status: WorkerStatus
    open_queues: frozenset[str]
    paused_queues: frozenset[str]
    restarting_queues: frozenset[str]
    job_type_ids: frozenset[int]
    concurrency: int
    running_count: int
    notes: Collection[str]
    heartbeat_at: datetime
    has_maintained: bool

    @property
    def held_queues(self) -> frozenset[str]:
        """The queues that it has closed on purpose. That raises no alert or warning."""
        return self.paused_queues | self.restarting_queues

    def can_take(self, queue: str, job_type_id: int) -> bool:
        return queue in self.open_queues and job_type_id in self.job_type_ids

    def has_paused(self, queue: str, job_type_id: int) -> bool:
        return queue in self.paused_queues and job_type_id in self.job_type_ids

    def is_throttled(self, job_type_id: int) -> bool:
        return name_throttle(job_type_id) in self.notes

    def is_busy(self, executor: str | None) -> bool:
        return self.running_count >= self.concurrency or executor in self.notes

    def find_version(self, job_type_id: int) -> int | None:
        """Return its version of a job type, or ``None`` before its first heartbeat or if it runs 0.6.0."""
        versions = self._read_notes(f"version {job_type_id} ")
        return int(versions[0]) if versions else 1 if self._read_notes("executors ") else None

    @property
    def abandoned_tokens(self) -> list[int]:
        """The fencing tokens of finished attempts whose handlers are still running."""
        return [int(each) for each in self._read_notes("abandoned ")]

    def has_other_executors(self, checksum: int) -> bool:
        """Return whether it may run a job type in another pool than code with this checksum does."""
        return any(each != str(checksum) for each in self._read_notes("executors "))

    def _read_notes(self, prefix: str) -> list[str]:
        return [each.removeprefix(prefix) for each in self.notes if each.startswith(prefix)]


def describe_code(executors_checksum: int, versions: Mapping[int, int]) -> list[str]:
    """Return what a worker lists beside its full executors, so that processes with other code can judge its room."""
    raised = [f"version {job_type_id} {version}" for job_type_id, version in versions.items() if version > 1]
    return [f"executors {executors_checksum}", *raised]


def name_throttle(job_type_id: int) -> str:
    """Return what a worker lists beside its full executors while its own rate limit for a job type has no token."""
    return f"throttle {job_type_id}"


def name_abandoned(lease_token: int) -> str:
    """Return what a worker lists beside its full executors while a handler runs on after its attempt has finished."""
    return f"abandoned {lease_token}"


def describe_queues(queues: object) -> str:
    """Format a worker's queues and their weights as on its command line: ``critical:5, default``."""
    if isinstance(queues, Mapping):
        return ", ".join(name if weight == 1 else f"{name}:{weight}" for name, weight in queues.items())
    if isinstance(queues, list | tuple):
        return ", ".join(str(name) for name in queues)
    return str(queues)
