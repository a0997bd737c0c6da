"""Pause a statement during execution, after it takes its snapshot and before it locks rows."""

from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from django_pgbroker.store.gateway import Gateway
from tests.maintenance.rows import Rows
from tests.maintenance.waiting import wait_until

_LOCK = 20_261_130

# The function is volatile so that the planner doesn't call it. It blocks during execution, after the snapshot is taken.
_WAITING_CLOCK = f"""
create or replace function pgbroker.clock() returns timestamptz language plpgsql volatile as $$
begin
    if current_setting('pgbroker_test.gate', true) = 'shut' then
        perform pg_advisory_lock_shared({_LOCK}), pg_advisory_unlock_shared({_LOCK});
    end if;
    return statement_timestamp();
end $$
"""


class StatementGate:
    """Replaces ``pgbroker.clock()`` with a version that blocks selected connections.

    Args:
        rows: The controlling connection, which must not be one that gets paused.
    """

    def __init__(self, rows: Rows) -> None:
        self.rows = rows
        self._original = rows.one("select pg_get_functiondef('pgbroker.clock()'::regprocedure)")
        rows.run(_WAITING_CLOCK)

    @contextmanager
    def held(self, gateway: Gateway, call: Callable[[], Any]) -> Iterator[Future[Any]]:
        """Run ``call`` in a thread and pause its statement on ``gateway`` for the duration of the block.

        The yielded future is done when the block exits.
        """
        backend = gateway.connection.info.backend_pid
        gateway.connection.execute("select set_config('pgbroker_test.gate', 'shut', false)")
        self.rows.run("select pg_advisory_lock(%s)", _LOCK)
        with ThreadPoolExecutor(1) as pool:
            future = pool.submit(call)
            try:
                wait_until(lambda: future.done() or self._is_waiting(backend), "the statement waits at the gate")
                assert not future.done(), f"the statement passed the gate: {future.exception() or future.result()}"
                yield future
            finally:
                self.rows.run("select pg_advisory_unlock(%s)", _LOCK)
            future.exception(timeout=15)
        if not gateway.connection.closed:
            gateway.connection.execute("select set_config('pgbroker_test.gate', '', false)")

    def remove(self) -> None:
        """Restore the original clock function."""
        self.rows.run(self._original)

    def _is_waiting(self, backend: int) -> bool:
        return bool(
            self.rows.one("select true from pg_locks where pid = %s and locktype = 'advisory' and not granted", backend)
        )
