"""Run one scheduler tick in a forked process that kills itself after its nth statement."""

import os
import signal
from collections.abc import Callable
from typing import Any

from django.db import connections

from django_pgbroker.operations.schedules.scheduler import create_due_occurrences
from tests.maintenance.rows import Rows
from tests.maintenance.waiting import wait_until

_FINISHED, _FAILED = 0, 70
_PATIENCE_SECONDS = 60


class FaultInjector:
    """Counts the statements and commits sent to the server, and injects a fault after a chosen one.

    Args:
        last: The number of the statement or commit after whose response the fault happens.
        end: The function that causes the fault.
    """

    def __init__(self, last: int, end: Callable[[], None]) -> None:
        self._left = last
        self._end = end

    def __call__(self, execute: Any, sql: Any, params: Any, many: Any, context: Any) -> Any:
        answer = execute(sql, params, many, context)
        self.count()
        return answer

    def count(self) -> None:
        self._left -= 1
        if self._left == 0:
            self._end()


def kill_self() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def tick_with(injector: FaultInjector, batch: int = 1000) -> None:
    """Run one tick, counting each statement and commit."""
    connection = connections["default"]
    commit = connection._commit

    def counted_commit() -> None:
        commit()
        injector.count()

    connection._commit = counted_commit
    try:
        with connection.execute_wrapper(injector):
            create_due_occurrences("default", batch)
    finally:
        del connection._commit


def tick_and_die(last: int) -> bool:
    """Run a tick in a process that dies after statement number ``last``. Return whether the tick finished first."""
    process = os.fork()
    if process == 0:  # pragma: no cover
        status = _FAILED
        # A thread of the parent may have held a lock at the fork, which nothing here would release.
        signal.alarm(_PATIENCE_SECONDS)
        try:
            # The connection belongs to the parent. Keep a reference so that it is neither used nor closed.
            kept = [connections["default"].connection]
            connections["default"].connection = None
            connections["default"].in_atomic_block = False
            tick_with(FaultInjector(last, kill_self))
            status = _FINISHED if kept else _FAILED
        finally:
            os._exit(status)
    _, ended = os.waitpid(process, 0)
    if os.WIFSIGNALED(ended):
        assert os.WTERMSIG(ended) == signal.SIGKILL
        return False
    assert os.WEXITSTATUS(ended) == _FINISHED, "the tick of the child failed"
    return True


def wait_until_locks_released(rows: Rows) -> None:
    """Wait until the server has noticed the dead process and released its advisory locks."""
    held = "select 1 from pg_locks where locktype = 'advisory' and pid <> pg_backend_pid()"
    wait_until(lambda: not rows.one(held), "the server has noticed the death")
