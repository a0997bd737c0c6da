"""The shape of a maintenance duty. Subclassed by one small module a duty, run by ``MaintenanceRunner``."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property

from django_pgbroker.maintenance.grace_period import GracePeriod
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.maintenance_work import Work


@dataclass(frozen=True)
class TickResult:
    """What one tick did.

    Args:
        moved: how many rows.
        has_more: the batch came back full, so another tick at once may find more.
        woken_queues: names of queues with new pending jobs.
        has_gate_news: whether other job types, queues or jobs are barred than before.
        reports: called once the tick is committed, in order; what was rolled back is never told.
        waits_for_grace: work was left until the grace period is over.
    """

    moved: int
    has_more: bool = False
    woken_queues: frozenset[str] = frozenset()
    breakers_changed: bool = False
    reports: tuple[Callable[[], None], ...] = ()
    waits_for_grace: bool = False


class MaintenanceTask(ABC):
    """A statement with an interval.

    A tick runs in a transaction that holds the duty's lock: no other process is in the same duty at that time, and a
    tick that fails has done nothing. It must be right when it is skipped, repeated or run by another process next.
    """

    #: Names the lock and the events.
    name: str
    #: From the end of one tick to the next, give or take a tenth.
    interval_seconds: float
    #: Rows of one tick at most; fewer for a while after a time-out.
    batch_size: int = 1000
    #: Whether a tick that moves something is everyday business, told at debug level only.
    is_routine: bool = False
    #: False for a duty that commits in steps of its own and minds other processes by itself: no transaction, no lock.
    in_transaction: bool = True
    #: How long after a run the task can be skipped for lack of work. See ``OnDemandTask``.
    max_skip_seconds: float = 0
    #: Whether the task waits for a service other than the database. It then gets its own thread and connection.
    calls_service: bool = False

    @cached_property
    def grace(self) -> GracePeriod:
        """While it lasts, jobs stay with workers that may be alive. The runner replaces it with its own."""
        return GracePeriod()

    def can_skip(self, work: Work) -> bool:
        """Return whether the result of the shared check leaves this task nothing to do."""
        return self.name not in work.tasks

    @abstractmethod
    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Move at most ``batch`` rows.

        Raises:
            psycopg.Error: the runner rolls back, logs, and comes again later.
        """


class OnDemandTask(MaintenanceTask):
    """A frequent task that is skipped while the system is idle.

    If it can have work when no job is active, it needs a condition in ``find_maintenance_work.sql``. Cleanup that can
    wait for ``max_skip_seconds`` needs none.
    """

    max_skip_seconds: float = 600
