"""One tick of the scheduler: create the due occurrences and advance their schedules.

Plain schedules are processed together in one transaction. If that fails, they are retried in smaller batches and then
individually, so that one failing schedule doesn't stop the others. Each linked schedule has its own transaction. See
``occurrences`` for the two kinds.
"""

import itertools
import math
import time
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from django_pgbroker.domain.schedules.planning import DueSchedule
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.schedules.tick_transaction import ScheduleTick, TickTransaction
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.errors import is_lock_timeout
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.maintenance import try_task_lock
from django_pgbroker.store.schedules.occurrences import (
    DueSchedules,
    find_due_schedules,
    lock_schedules_if_due,
)
from django_pgbroker.store.sessions import limit_scheduler_transaction

#: The time that a tick spends on batches of plain schedules, and again on linked schedules, before it lets the thread's
#: other maintenance tasks run.
BATCHES_SECONDS = 1.0

#: The maximum wait for a lock. The next tick tries again.
LOCK_TIMEOUT_MILLISECONDS = 500

#: The lock timeout for the rest of a tick after one wait has timed out.
_SHORT_LOCK_TIMEOUT_MILLISECONDS = 25


def create_due_occurrences(alias: str, batch: int) -> ScheduleTick | None:
    """Create the due occurrences of up to ``batch`` plain and ``batch`` linked schedules.

    Linked schedules come second and have their own time limit, so neither kind delays the other. Return ``None`` if
    another process holds the scheduler lock.

    Raises:
        django.db.DatabaseError: The database is unreachable, or an error is not specific to one schedule.
    """
    tick = _Tick(open_caller_gateway(alias))
    remaining = tick.process_together(batch)
    if remaining is None:
        return None
    tick.process_batches(remaining.plain)
    tick.process_batches(remaining.linked)
    return tick.result


def retry_failed_schedules(alias: str, ids: Iterable[int]) -> ScheduleTick:
    """Try each schedule without waiting for its retry delay. Another failure changes nothing and is not counted."""
    tick = _Tick(open_caller_gateway(alias), skips_backoff=True)
    for schedule_id in ids:
        tick.process_batches([[schedule_id]])
    return tick.result


class _Remaining(NamedTuple):
    """The batches of schedule IDs that remain after the first transaction of a tick.

    Attributes:
        plain: Schedules that could not be stored together, or whose queue, job type or tenant has no row yet.
        linked: Linked schedules, one per batch.
    """

    plain: list[list[int]]
    linked: list[list[int]]


class _Tick:
    """A tick in progress. With ``skips_backoff``, failed schedules are due before their retry delay is over."""

    def __init__(self, gateway: CallerGateway, *, skips_backoff: bool = False) -> None:
        self._gateway = gateway
        self._skips_backoff = skips_backoff
        self._lock_timeout_milliseconds = LOCK_TIMEOUT_MILLISECONDS
        self.result = ScheduleTick()

    def process_together(self, batch: int) -> _Remaining | None:
        """Process all plain schedules in one transaction. Return ``None`` if another process holds the lock."""
        due = DueSchedules([], [])
        linked: list[int] = []
        plain: list[list[int]] = []
        work = TickTransaction(self._gateway)
        try:
            with self._transaction():
                if not try_task_lock(self._gateway, "scheduler"):
                    return None
                due = find_due_schedules(self._gateway, batch)
                linked = work.add_all(due.plain)
                plain = _split(work.store_if_names_exist())
        except Exception as error:  # A payload storage can raise anything.
            if not due.plain:
                raise
            self._shorten_timeout_after(error)
            plain = _split([each.id for each in due.plain])
        else:
            work.report(self.result)
        self.result.has_more |= batch in {len(due.plain), len(due.linked)}
        return _Remaining(plain, [[each] for each in (*linked, *due.linked)])

    def process_batches(self, batches: Iterable[list[int]]) -> None:
        """Process each batch in its own transaction, and retry the schedules of a failed batch individually.

        Retries alternate with the remaining batches, so failing schedules are found without delaying healthy ones.
        """
        untried, singles = deque(batches), deque[list[int]]()
        until = time.monotonic() + BATCHES_SECONDS
        for queue in itertools.cycle((untried, singles)):
            if not (untried or singles):
                return
            if time.monotonic() > until:
                self.result.has_more = True
                return
            if queue and not self._process(batch := queue.popleft()):
                singles += [[each] for each in batch]

    def _process(self, batch: list[int]) -> bool:
        """Process a batch, or record the failure of a single schedule. Return ``False`` if the batch must be split."""
        locked: list[DueSchedule] = []
        work = TickTransaction(self._gateway)
        try:
            with self._transaction():
                if self._skips_backoff:
                    self._gateway.execute("wake_failed_schedules", {"ids": array_of_integers(batch)})
                locked = lock_schedules_if_due(self._gateway, batch)
                if len(batch) == 1:
                    work.add_single(locked)
                else:
                    work.add_all(locked)
                work.store()
        except Exception as error:  # A definition, a handler's signature or a middleware can raise anything.
            if not locked:
                raise
            self._shorten_timeout_after(error)
            if len(batch) > 1:
                return False
            work = self._record_failure(locked[0], error)
        work.report(self.result)
        return True

    def _record_failure(self, schedule: DueSchedule, error: Exception) -> TickTransaction:
        """Record a failure in a new transaction. This raises an error too if the database is unreachable."""
        work = TickTransaction(self._gateway)
        with self._transaction():
            work.fail(schedule, error)
            work.store()
        return work

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        """Open a transaction whose locks are released if this process freezes."""
        is_own = not self._gateway.is_in_transaction
        with self._gateway.all_or_nothing(self._lock_timeout_milliseconds):
            if is_own:
                limit_scheduler_transaction(self._gateway)
            yield

    def _shorten_timeout_after(self, error: Exception) -> None:
        if is_lock_timeout(error):
            self._lock_timeout_milliseconds = min(_SHORT_LOCK_TIMEOUT_MILLISECONDS, self._lock_timeout_milliseconds)


def _split(ids: list[int]) -> list[list[int]]:
    """Split n IDs into batches of √n, which minimizes the work if one schedule fails."""
    return [list(batch) for batch in itertools.batched(ids, max(math.isqrt(len(ids)), 1))]
