"""Simulate autocommit inside a test's transaction.

Django is told that no transaction is open, and its BEGIN, COMMIT and ROLLBACK become savepoint commands. ``atomic()``,
``on_commit()`` and ``select_for_update()`` then behave as they do on a worker, and nothing is really committed.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any
from unittest import mock

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import TransactionManagementError
from psycopg.pq import TransactionStatus

from django_pgbroker.runtime.db.django_connections import simulated

_SAVEPOINT_COMMAND = re.compile(r"\s*(savepoint|release|rollback\s+to)\b", re.IGNORECASE)
_TRANSACTION_COMMAND = re.compile(r"\s*(begin|start|commit|end|rollback|abort)\b", re.IGNORECASE)

_TRANSACTION = "pgbroker_transaction"


@contextmanager
def simulate_autocommit(wrapper: BaseDatabaseWrapper) -> Iterator[None]:
    """Hide the open transaction of a connection from the block."""
    savepoints = _Savepoints(wrapper)
    replacements: dict[str, Any] = {
        "autocommit": True,
        "in_atomic_block": False,
        "commit_on_exit": True,
        "needs_rollback": False,
        "atomic_blocks": [],
        "savepoint_ids": [],
        "run_on_commit": [],
        "close": lambda: None,
        "_set_autocommit": savepoints.set_autocommit,
        "_commit": savepoints.commit,
        "_rollback": savepoints.rollback,
    }
    if wrapper.vendor == "sqlite":
        replacements["_start_transaction_under_autocommit"] = lambda: savepoints.set_autocommit(False)
    with (
        # For errors that bypass execute wrappers, such as those of COPY.
        savepoints.contain_errors("pgbroker_job"),
        mock.patch.multiple(wrapper, **replacements),
    ):
        # The outermost wrapper, so that it sees each statement before other packages add their own.
        wrapper.execute_wrappers.insert(0, savepoints.execute)
        simulated.add(wrapper)
        try:
            yield
        finally:
            simulated.discard(wrapper)
            wrapper.execute_wrappers.remove(savepoints.execute)
            # The executor discards a connection on which the handler left a transaction open.
            connections[wrapper.alias] = wrapper
            savepoints.rollback()


class _Savepoints:
    """Replacements for the methods of one connection. Their commands bypass Django's query log."""

    def __init__(self, wrapper: BaseDatabaseWrapper) -> None:
        self._wrapper = wrapper

    def set_autocommit(self, autocommit: bool) -> None:
        if autocommit != self._wrapper.autocommit:
            self._run(f"release savepoint {_TRANSACTION}" if autocommit else f"savepoint {_TRANSACTION}")

    def commit(self) -> None:
        if self._has_failed():
            self.rollback()
        elif not self._wrapper.autocommit:
            self._run(f"release savepoint {_TRANSACTION}")
            self._run(f"savepoint {_TRANSACTION}")

    def rollback(self) -> None:
        if not self._wrapper.autocommit:
            self._run(f"rollback to savepoint {_TRANSACTION}")

    def execute(self, execute: Callable[..., Any], sql: Any, *args: Any) -> Any:
        if _SAVEPOINT_COMMAND.match(str(sql)):
            return execute(sql, *args)
        if command := _TRANSACTION_COMMAND.match(str(sql)):
            raise TransactionManagementError(
                f"A job can't execute {command[1].upper()} inside the test's transaction. Use transaction.atomic() in "
                "the job, or test it in a TransactionTestCase."
            )
        # Only PostgreSQL aborts the whole transaction after an error.
        if not self._wrapper.autocommit or self._wrapper.vendor != "postgresql":
            return execute(sql, *args)
        with self.contain_errors("pgbroker_statement"):
            return execute(sql, *args)

    @contextmanager
    def contain_errors(self, savepoint: str) -> Iterator[None]:
        """Undo the block if it leaves the transaction aborted."""
        self._run(f"savepoint {savepoint}")
        try:
            yield
        finally:
            if self._has_failed():
                self._run(f"rollback to savepoint {savepoint}")
            self._run(f"release savepoint {savepoint}")

    def _has_failed(self) -> bool:
        wrapper = self._wrapper
        return (
            wrapper.vendor == "postgresql" and wrapper.connection.info.transaction_status == TransactionStatus.INERROR
        )

    def _run(self, command: str) -> None:
        with self._wrapper.wrap_database_errors, closing(self._wrapper.connection.cursor()) as cursor:
            cursor.execute(command)
