"""Base classes for maintenance tasks."""

import math
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import cached_property

from django_pgbroker.conf import get_settings
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.maintenance import Work


class GracePeriod:
    """Time for workers to reconnect and report after an outage, before maintenance reclaims their jobs.

    It lasts two heartbeat intervals and restarts whenever the maintenance loop reconnects or stalls.
    """

    def __init__(self) -> None:
        self._heartbeat_seconds = get_settings().heartbeat_seconds
        self.seconds = 2 * self._heartbeat_seconds
        self._ends_at = -math.inf
        self._outage_grace_ends_at = -math.inf
        self._stalls_at = math.inf

    def restart(self, *, is_after_outage: bool = False) -> None:
        self._ends_at = time.monotonic() + self.seconds
        if is_after_outage:
            self._outage_grace_ends_at = self._ends_at

    def was_outage(self, seconds_ago: float) -> bool:
        """Return whether the time ``seconds_ago`` was before the end of the grace period after the last outage."""
        return time.monotonic() - seconds_ago < self._outage_grace_ends_at

    def expect(self, wait_seconds: float) -> None:
        """Record that the loop is about to sleep. Overrunning the sleep by a heartbeat interval counts as a stall."""
        now = time.monotonic()  # Read first, so that a stall just after the check is noticed by the next one.
        self._restart_after_stall()
        self._stalls_at = now + wait_seconds + self._heartbeat_seconds

    @property
    def seconds_left(self) -> float:
        """The remaining time. Read it after the query that finds the jobs, because that query can stall."""
        self._restart_after_stall()
        return max(self._ends_at - time.monotonic(), 0.0)

    def _restart_after_stall(self) -> None:
        if time.monotonic() > self._stalls_at:
            self._stalls_at = math.inf
            self.restart()


@dataclass(frozen=True)
class TickResult:
    """The result of one run of a maintenance task.

    Args:
        moved: The number of rows changed.
        has_more: Whether the batch was full, so that another tick may find more work at once.
        woken_queues: The names of the queues that have new pending jobs.
        breakers_changed: Whether a circuit breaker or a quarantine changed.
        reports: Callbacks to run in order after the commit, so that rolled-back work is never logged.
        waits_for_grace: Whether work was postponed until the end of the grace period.
        may_be_locked_out: Whether another process's lock, on the task or on a row, may have left work undone.
    """

    moved: int
    has_more: bool = False
    woken_queues: frozenset[str] = frozenset()
    breakers_changed: bool = False
    reports: tuple[Callable[[], None], ...] = ()
    waits_for_grace: bool = False
    may_be_locked_out: bool = False


class MaintenanceTask(ABC):
    """Database work that repeats at an interval. One run is called a tick.

    A tick runs in a transaction that holds the task's advisory lock, so no other process runs the same task at that
    time and a failed tick changes nothing. A task must stay correct if a tick is skipped or repeated, or if another
    process runs the next one.
    """

    #: Used in the advisory lock key and in log events.
    name: str
    #: The pause between ticks, with 10% jitter.
    interval_seconds: float
    #: The maximum number of rows per tick. It is reduced for a while after a timeout.
    batch_size: int = 1000
    #: Whether a tick that changes rows is logged at debug level instead of info.
    is_routine: bool = False
    #: Set to ``False`` to run without the transaction and the lock. The task must then handle concurrency itself.
    in_transaction: bool = True
    #: How long after a run the task can be skipped for lack of work. See ``OnDemandTask``.
    max_skip_seconds: float = 0
    #: Whether it reads the dead index entries that a long transaction keeps. If so, it pauses longer after slow ticks.
    scans_jobs: bool = False
    #: Whether the task waits for a service other than the database. It then gets its own thread and connection.
    calls_service: bool = False
    #: A task calls this before it opens another connection. A runner that may only have one then closes the gateway.
    make_room: Callable[[], None] = staticmethod(lambda: None)
    #: Whether the commands print it. Scripts read their lines, so a task that changes no job adds none.
    is_printed: bool = True
    #: Set by the runner, unless its process exits by itself and so can't remember what it has tried.
    is_long_running: bool = False
    #: Names the parts of its work that this process has failed at without raising. Another worker then takes over.
    failed_parts: Collection[str] = ()
    #: Whether its last tick began work that only this process can finish, even after its lease has passed on.
    is_unfinished: bool = False

    @cached_property
    def grace(self) -> GracePeriod:
        """The period in which jobs aren't taken from workers that may be alive. The runner sets its own."""
        return GracePeriod()

    def can_skip(self, work: Work) -> bool:
        """Return whether the shared check for work (``WorkCheck``) found nothing for this task."""
        return self.name not in work.tasks

    @abstractmethod
    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Process up to ``batch`` rows. On an exception, the runner rolls back, logs the error and retries later."""


class OnDemandTask(MaintenanceTask):
    """A frequent task that is skipped while the system is idle.

    If it can have work when no job is active, it needs a condition in the ``find_maintenance_work`` statement. Cleanup
    that can wait for ``max_skip_seconds`` needs none.
    """

    max_skip_seconds: float = 600
