"""One tick of the scheduler: make what is due, and set the schedules to their next occurrences. Called by its duty.

Schedules whose occurrences are plain jobs are done together, by a few statements in one transaction. Where that fails,
small lots of them are, then single ones: one that cannot be made stops no other. All others have a transaction each.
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

#: So long a tick goes on with lots of plain schedules, and as long with those that have ties; the other duties of the
#: thread have to have their turn.
LOTS_SECONDS = 1.0

#: A lock that somebody holds for longer is left to them: the scheduler comes again.
PATIENCE_MILLISECONDS = 500

#: Once a tick has waited for a lock in vain, the rest of it waits so long for each.
_HASTE_MILLISECONDS = 25


def make_due_occurrences(alias: str, batch: int) -> ScheduleTick | None:
    """Make the occurrences of up to ``batch`` schedules of each kind that are due; None while another process is at it.

    Those with ties come second, and have their own time: neither kind holds up the other.

    Args:
        alias: a key of ``settings.DATABASES``.
        batch: of schedules.

    Raises:
        django.db.DatabaseError: the database is away, or refuses more than single schedules.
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
    """What the first transaction of a tick leaves to others, as lots of ids.

    Args:
        plain: schedules whose occurrences could not be stored together, or need names that have no rows yet.
        tied: schedules whose occurrences have ties, each by itself.
    """

    plain: list[list[int]]
    tied: list[list[int]]


class _Tick:
    """One tick under way.

    Args:
        gateway: the caller's.
        ends_delays: whether failed schedules are due before their retry delay is over.
    """

    def __init__(self, gateway: CallerGateway, *, ends_delays: bool = False) -> None:
        self._gateway = gateway
        self._ends_delays = ends_delays
        self._patience_milliseconds = PATIENCE_MILLISECONDS
        self.done = ScheduleTick()

    def make_together(self, batch: int) -> _Left | None:
        """One transaction for all plain schedules; None while another process is at it."""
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
        """A transaction for each lot; the schedules of one that fails have one each, by turns with the other lots.

        So what fails is found in any case, and what is healthy does not wait for it.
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
        """Whether it is done with: it is made, or it is noted at the only schedule that it cannot be."""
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
        except Exception as error:  # whatever a definition, a handler's signature or a middleware raises is its own
            if not held:
                raise
            self._hurry_after(error)
            if len(lot) > 1:
                return False
            work = self._note_failure(held[0], error)
        work.tell(self.done)
        return True

    def _note_failure(self, schedule: DueSchedule, error: Exception) -> TickWork:
        """In another transaction; where the database is away, that raises too."""
        work = TickWork(self._gateway)
        with self._transaction():
            work.fail(schedule, error)
            work.store()
        return work

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        """A transaction whose locks are released if this process freezes."""
        is_own = not self._gateway.is_in_transaction
        with self._gateway.all_or_nothing(self._patience_milliseconds):
            if is_own:
                limit_scheduler_transaction(self._gateway)
            yield

    def _hurry_after(self, error: Exception) -> None:
        if is_locked_out(error):
            self._patience_milliseconds = min(_HASTE_MILLISECONDS, self._patience_milliseconds)


def _cut(ids: list[int]) -> list[list[int]]:
    """As many lots as each has schedules: the least work where one of them all cannot be made."""
    return [list(lot) for lot in itertools.batched(ids, max(math.isqrt(len(ids)), 1))]
