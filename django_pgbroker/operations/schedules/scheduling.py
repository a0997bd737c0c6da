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

from django_pgbroker.domain.schedules.schedule_plan import DueSchedule
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.schedules.tick_report import ScheduleTick
from django_pgbroker.operations.schedules.tick_work import TickWork
from django_pgbroker.store.errors import is_locked_out
from django_pgbroker.store.frozen_sessions import limit_scheduler_transaction
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.schedules.failed_schedules import wake_failed_schedules
from django_pgbroker.store.schedules.occurrences import (
    DueSchedules,
    find_due_schedules,
    hold_due_schedules,
    try_scheduler_lock,
)

#: The time that a tick spends on batches of plain schedules, and again on linked schedules, before it lets the thread's
#: other maintenance tasks run.
LOTS_SECONDS = 1.0

#: The maximum wait for a lock. The next tick tries again.
PATIENCE_MILLISECONDS = 500

#: The lock timeout for the rest of a tick after one wait has timed out.
_HASTE_MILLISECONDS = 25


def make_due_occurrences(alias: str, batch: int) -> ScheduleTick | None:
    """Create the due occurrences of up to ``batch`` plain and ``batch`` linked schedules.

    Linked schedules come second and have their own time limit, so neither kind delays the other. Return ``None`` if
    another process holds the scheduler lock.

    Raises:
        django.db.DatabaseError: The database is unreachable, or an error is not specific to one schedule.
    """
    tick = _Tick(open_caller_gateway(alias))
    left = tick.make_together(batch)
    if left is None:
        return None
    tick.make_in_lots(left.plain)
    tick.make_in_lots(left.tied)
    return tick.done


def retry_failed_schedules(alias: str, ids: Iterable[int]) -> ScheduleTick:
    """Try each schedule without waiting for its retry delay. Another failure changes nothing and is not counted."""
    tick = _Tick(open_caller_gateway(alias), ends_delays=True)
    for schedule_id in ids:
        tick.make_in_lots([[schedule_id]])
    return tick.done


class _Left(NamedTuple):
    """The batches of schedule IDs that remain after the first transaction of a tick.

    Attributes:
        plain: Schedules that could not be stored together, or whose queue, job type or tenant has no row yet.
        linked: Linked schedules, one per batch.
    """

    plain: list[list[int]]
    tied: list[list[int]]


class _Tick:
    """A tick in progress. With ``ends_delays``, failed schedules are due before their retry delay is over."""

    def __init__(self, gateway: CallerGateway, *, ends_delays: bool = False) -> None:
        self._gateway = gateway
        self._ends_delays = ends_delays
        self._patience_milliseconds = PATIENCE_MILLISECONDS
        self.done = ScheduleTick()

    def make_together(self, batch: int) -> _Left | None:
        """Process all plain schedules in one transaction. Return ``None`` if another process holds the lock."""
        due = DueSchedules([], [])
        tied: list[int] = []
        plain: list[list[int]] = []
        work = TickWork(self._gateway)
        try:
            with self._transaction():
                if not try_scheduler_lock(self._gateway):
                    return None
                due = find_due_schedules(self._gateway, batch)
                tied = work.add_all(due.plain)
                plain = _cut(work.store_named())
        except Exception as error:  # A payload storage can raise anything.
            if not due.plain:
                raise
            self._hurry_after(error)
            plain = _cut([each.id for each in due.plain])
        else:
            work.tell(self.done)
        self.done.has_more |= batch in {len(due.plain), len(due.tied)}
        return _Left(plain, [[each] for each in (*tied, *due.tied)])

    def make_in_lots(self, lots: Iterable[list[int]]) -> None:
        """Process each batch in its own transaction, and retry the schedules of a failed batch individually.

        Retries alternate with the remaining batches, so failing schedules are found without delaying healthy ones.
        """
        untried, singles = deque(lots), deque[list[int]]()
        until = time.monotonic() + LOTS_SECONDS
        for queue in itertools.cycle((untried, singles)):
            if not (untried or singles):
                return
            if time.monotonic() > until:
                self.done.has_more = True
                return
            if queue and not self._make(lot := queue.popleft()):
                singles += [[each] for each in lot]

    def _make(self, lot: list[int]) -> bool:
        """Process a batch, or record the failure of a single schedule. Return ``False`` if the batch must be split."""
        held: list[DueSchedule] = []
        work = TickWork(self._gateway)
        try:
            with self._transaction():
                if self._ends_delays:
                    wake_failed_schedules(self._gateway, lot)
                held = hold_due_schedules(self._gateway, lot)
                if len(lot) == 1:
                    work.add_alone(held)
                else:
                    work.add_all(held)
                work.store()
        except Exception as error:  # A definition, a handler's signature or a middleware can raise anything.
            if not held:
                raise
            self._hurry_after(error)
            if len(lot) > 1:
                return False
            work = self._note_failure(held[0], error)
        work.tell(self.done)
        return True

    def _note_failure(self, schedule: DueSchedule, error: Exception) -> TickWork:
        """Record a failure in a new transaction. This raises an error too if the database is unreachable."""
        work = TickWork(self._gateway)
        with self._transaction():
            work.fail(schedule, error)
            work.store()
        return work

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        """Open a transaction whose locks are released if this process freezes."""
        is_own = not self._gateway.is_in_transaction
        with self._gateway.all_or_nothing(self._patience_milliseconds):
            if is_own:
                limit_scheduler_transaction(self._gateway)
            yield

    def _hurry_after(self, error: Exception) -> None:
        if is_locked_out(error):
            self._patience_milliseconds = min(_HASTE_MILLISECONDS, self._patience_milliseconds)


def _cut(ids: list[int]) -> list[list[int]]:
    """Split n IDs into batches of √n, which minimizes the work if one schedule fails."""
    return [list(lot) for lot in itertools.batched(ids, max(math.isqrt(len(ids)), 1))]
