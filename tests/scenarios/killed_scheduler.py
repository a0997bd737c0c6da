"""A forked process that ticks once and kills itself after its n-th word to the server."""

import os
import signal
from collections.abc import Callable
from typing import Any

from django.db import connections

from django_pgbroker.operations.schedules.scheduling import make_due_occurrences
from tests.maintenance.rows import Rows
from tests.maintenance.waiting import wait_until

_FINISHED, _FAILED = 0, 70
_PATIENCE_SECONDS = 60


class Doomed:
    """Counts what is sent to the server, statements and commits, and ends the process at a chosen one.

    Args:
        last: the number of the last word that is sent; the process dies once it is answered.
        end: how the end comes.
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


def tick_with(doomed: Doomed, batch: int = 1000) -> None:
    """One tick on a connection of its own, each word counted."""
    connection = connections["default"]
    commit = connection._commit

    def counted_commit() -> None:
        commit()
        doomed.count()

    connection._commit = counted_commit
    try:
        with connection.execute_wrapper(doomed):
            make_due_occurrences("default", batch)
    finally:
        del connection._commit


def tick_and_die(last: int) -> bool:
    """Whether a process that was to die after its ``last``-th word came to its end before that."""
    process = os.fork()
    if process == 0:  # pragma: no cover
        status = _FAILED
        # a thread of the parent may have held a lock that nobody here lets go of
        signal.alarm(_PATIENCE_SECONDS)
        try:
            # the parent's connections stay the parent's: they are kept, neither used nor closed
            kept = [connections["default"].connection]
            connections["default"].connection = None
            connections["default"].in_atomic_block = False
            tick_with(Doomed(last, kill_self))
            status = _FINISHED if kept else _FAILED
        finally:
            os._exit(status)
    _, ended = os.waitpid(process, 0)
    if os.WIFSIGNALED(ended):
        assert os.WTERMSIG(ended) == signal.SIGKILL
        return False
    assert os.WEXITSTATUS(ended) == _FINISHED, "the tick of the child failed"
    return True


def wait_until_buried(rows: Rows) -> None:
    """The server notices a death a moment later; until then the dead hold their locks."""
    held = "select 1 from pg_locks where locktype = 'advisory' and pid <> pg_backend_pid()"
    wait_until(lambda: not rows.one(held), "the server has noticed the death")
