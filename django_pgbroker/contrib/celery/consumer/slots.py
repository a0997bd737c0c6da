"""Start a task in a slot of Celery's pool: log in, record the start, and only then call Celery's tracer."""

import math
import threading
import time
from collections.abc import Callable
from contextvars import ContextVar
from functools import cache, partial
from typing import Any, NamedTuple

from celery.concurrency import prefork
from celery.exceptions import SoftTimeLimitExceeded

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.connections import slot_loan
from django_pgbroker.contrib.celery.consumer.loans import Lender, Loan
from django_pgbroker.contrib.celery.consumer.spare_connections import MAX_UNUSED
from django_pgbroker.contrib.celery.consumer.tickets import Start
from django_pgbroker.runtime.db.django_connections import discard_connection
from django_pgbroker.runtime.db.job_sessions import own_sessions
from django_pgbroker.worker.handlers.hygiene import check_pooled_connections
from django_pgbroker.worker.handlers.logins import REST_SECONDS, Logins
from django_pgbroker.worker.pools.process.starts import ChildStarts

#: Celery's timer already runs while a slot logs in. If that takes this long, and this share of the task's time limit,
#: the task returns to its queue for a new timer.
_SLOW_SECONDS = 1.0
_SLOW_SHARE = 0.1


class NotStarted(NamedTuple):
    """Replaces the tracer's return value."""

    lacks_connection: bool = False


#: Set while the main process passes a task to the pool.
dispatched_start: ContextVar[Start | None] = ContextVar("pgbroker_dispatched_start", default=None)


def start_tasks_in_slots(pool: Any) -> None:
    """Celery has no hook that can keep a task from starting. Call this before its consumer reads the method."""
    pool.apply_async = partial(_apply_async, pool, pool.apply_async)


def _apply_async(
    pool: Any, apply_async: Callable[..., Any], target: Any, args: Any = None, *more: Any, **options: Any
) -> Any:
    if start := dispatched_start.get():
        dispatched_start.set(None)
        max_seconds = max(_SLOW_SECONDS, _SLOW_SHARE * _find_time_limit(pool, options))
        target, args = _run, (start, pool.is_green, max_seconds, target, *(args or ()))
    return apply_async(target, args, *more, **options)


def _find_time_limit(pool: Any, options: dict[str, Any]) -> float:
    """Return the shortest limit that the pool enforces for a task."""
    names = ["timeout", "soft_timeout"] if isinstance(pool, prefork.TaskPool) else ["timeout"] if pool.is_green else []
    return min((options.get(name) or pool.options.get(name) or math.inf for name in names), default=math.inf)


class _Slots:
    """What the slots of one process share for the tasks of one database."""

    def __init__(self, database: str, is_green: bool) -> None:
        self.logins = Logins(database)
        self.starts = ChildStarts(get_settings().lease_seconds)
        self.lender = Lender(self.logins, is_green)
        #: A thousand greenlets must not all log in at once.
        self.starting = threading.Semaphore(MAX_UNUSED)

    def begin(self, start: Start, loan: Loan, max_seconds: float) -> NotStarted | None:
        began = time.monotonic()
        own_sessions()  # Celery leaves sessions open in Django's pool, and with CELERY_DB_REUSE_MAX.
        check_pooled_connections()
        with self.starting:
            if self.lender.waiting.locked():
                return NotStarted(lacks_connection=True)
            wrappers = loan.take(self.logins.aliases)
            if not self.logins.open(start.about, wrappers):
                return NotStarted(lacks_connection=True)
            wrapper = wrappers[0]
            try:
                if not self.starts.record(start.claim if start.at_most_once else None, wrapper):
                    return NotStarted()
            except Exception as error:
                discard_connection(wrapper)
                self.logins.note_failure(start.about, start.database, error)
                return NotStarted(lacks_connection=True)
            if (seconds := time.monotonic() - began) > max_seconds:
                problem = TimeoutError(f"Connecting took {seconds:.1f}s of the task's time limit.")
                self.logins.note_failure(start.about, self.logins.aliases[-1], problem)
                return NotStarted(lacks_connection=True)
            loan.hold()
            loan.offer()
        return None if start.ticket.use() else NotStarted()


_find_slots = cache(_Slots)


def _run(
    start: Start, is_green: bool, max_seconds: float, trace: Callable[..., Any], *args: Any, **options: Any
) -> Any:
    slots = _find_slots(start.database, is_green)
    slot_loan.set(loan := Loan(slots.lender, start.about))
    try:
        try:
            returned = slots.begin(start, loan, max_seconds)
            if returned and returned.lacks_connection:
                time.sleep(REST_SECONDS)
        except SoftTimeLimitExceeded:
            return NotStarted(lacks_connection=True)
        if returned is None:
            returned = trace(*args, **options)
            if start.at_most_once and not returned[0]:
                slots.starts.succeeded.append(start.claim)
        return returned
    finally:
        loan.end()
        slot_loan.set(None)
