"""Points at which a process kills itself, selected by an environment variable.

DRILL_CRASH="judged:3" kills the process the third time it reaches that point. DRILL_CRASH="acknowledging:3:STOP"
freezes it instead.
"""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from django.db import transaction
from psycopg.pq import TransactionStatus

from django_pgbroker.runtime.db import connections
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.statement import statement
from django_pgbroker.worker.fetching.shortcuts import Shortcut
from django_pgbroker.worker.handlers import atomic

VARIABLE = "DRILL_CRASH"

#: The claim is committed, and no handler has started. To count only the claims of a `Shortcut`, use it as the point.
CLAIMED = "claimed"
#: In the handler, between its two effects.
HANDLER = "handler"
#: The handler has finished, and its outcome has not been sent.
JUDGED = "judged"
#: The server has run the acknowledgement, and the transaction is still open.
ACKNOWLEDGING = "acknowledging"
#: The commit has been sent, and its response has not been read.
COMMITTING = "committing"
#: A transactional job's closing statement has returned, and its atomic() block has not ended.
CLOSING = "closing"
#: A transactional job has committed, and the worker doesn't know yet.
CLOSED = "closed"
#: The reaper has reclaimed expired jobs and has not committed.
SWEEPING = "sweeping"

WORKER_POINTS = (CLAIMED, HANDLER, JUDGED, ACKNOWLEDGING, COMMITTING)
ATOMIC_POINTS = (CLAIMED, HANDLER, CLOSING, CLOSED)
POINTS = (*WORKER_POINTS, CLOSING, CLOSED, SWEEPING)

_point, _, _rest = os.environ.get(VARIABLE, "").partition(":")
_number, _, _signal = _rest.partition(":")
_left = [int(_number or 1)]
_lock = threading.Lock()


def is_last(point: str) -> bool:
    """Count a visit to this point, and return whether the process must die now."""
    if point != _point:
        return False
    with _lock:
        _left[0] -= 1
        return _left[0] == 0


def die() -> None:
    """Kill or freeze the process, without flushing, closing or logging anything."""
    os.kill(os.getpid(), signal.Signals[f"SIG{_signal or 'KILL'}"])


def reach(point: str) -> None:
    """Die if this is the selected visit to the selected point."""
    if is_last(point):
        die()


class CrashingGateway(Gateway):
    """A gateway that kills its process at the selected point between two messages to the server."""

    def __init__(self, connection: Any, alias: str) -> None:
        super().__init__(connection, alias)
        self._acknowledges: list[Any] = []
        self._claims: list[tuple[str, Any]] = []
        self._is_sweep = False

    def send(self, name: str, params: Any = None) -> Any:
        is_acknowledge = name in ("acknowledge_jobs", "acknowledge_successes")
        if is_acknowledge and not params.get("lapsed"):
            reach(JUDGED)
        cursor = super().send(name, params)
        if is_acknowledge:
            self._acknowledges.append(cursor)
            self._is_sweep = params.get("lapsed", False)
        if ("pending", "running") in statement(name).moves:
            self._claims.append((name, cursor))
            pgconn = self.connection.pgconn
            if not pgconn.pipeline_status and pgconn.transaction_status == TransactionStatus.IDLE:
                self._reach_claimed()
        return cursor

    def _reach_claimed(self) -> None:
        """Call this after a commit."""
        if names := {name for name, cursor in self._claims if cursor.rowcount > 0}:
            for point in (CLAIMED, *names):
                reach(point)
        self._claims.clear()

    @contextmanager
    def pipelined_transaction(self, meanwhile: Callable[[], None] = lambda: None) -> Iterator[None]:
        with super().pipelined_transaction(meanwhile):
            yield
            if self._acknowledges and is_last(ACKNOWLEDGING):
                self._acknowledges[-1].fetchall()
                die()
            if self._acknowledges and is_last(COMMITTING):
                self.connection.execute("commit")
                self.connection.pgconn.send_flush_request()
                self.connection.pgconn.flush()
                die()
        self._reach_claimed()
        self._acknowledges.clear()

    @contextmanager
    def transaction(self) -> Iterator[None]:
        with super().transaction():
            yield
            if self._is_sweep:
                reach(SWEEPING)
            self._is_sweep = False
            self._acknowledges.clear()


class CrashingCallerGateway(CallerGateway):
    """Adds crash points to the statement that closes a transactional job on the handler's connection."""

    def send_closing(self, name: str, params: Any, *, may_commit: bool) -> None:
        super().send_closing(name, params, may_commit=may_commit)
        reach(CLOSING)
        transaction.on_commit(lambda: reach(CLOSED), using=self.alias)


def install() -> None:
    """Replace the gateways with the crashing ones if a crash point is selected."""
    if _point:
        assert _point in (*POINTS, *Shortcut), f"{VARIABLE} names no point: {_point}"
        connections.Gateway = CrashingGateway  # type: ignore[misc]
        atomic.CallerGateway = CrashingCallerGateway  # type: ignore[misc]
