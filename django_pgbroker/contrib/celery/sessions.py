"""End the database sessions of a task in ``pgbroker_worker``, as Celery's worker does by closing the connections.

Resetting a session takes one round trip, and is only done for the connections that the task has used.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any

from django.db import Error, connections
from django.db.backends.signals import connection_created
from psycopg import sql

from django_pgbroker.conf import get_settings
from django_pgbroker.runtime.db.django_connections import (
    discard_connection,
    drain_pool,
    extend_cursors,
    has_open_transaction,
    reset_session,
    roll_back_read_transaction,
    with_assumed_role,
)
from django_pgbroker.runtime.db.shared_sessions import can_reset_fully, is_shared

#: ``DISCARD ALL``, except that it keeps the query plans and can share a round trip.
_RESET = (
    "close all; set session authorization default; reset all; deallocate all; unlisten *; "
    "select pg_advisory_unlock_all(); discard temp; discard sequences"
)

#: The connections, Django's or psycopg's, that the current task has used.
_used: ContextVar[set[Any] | None] = ContextVar("pgbroker_used_connections", default=None)


@contextmanager
def ending_sessions() -> Iterator[None]:
    """Afterwards, end the sessions that this thread has used in the block, unless ``CONN_MAX_AGE`` keeps them."""
    for wrapper in connections.all(initialized_only=True):
        _watch(wrapper)
    used: set[Any] = set()
    token = _used.set(used)
    try:
        yield
    finally:
        _used.reset(token)
        for wrapper in connections.all(initialized_only=True) if used else ():
            if wrapper.settings_dict["CONN_MAX_AGE"] == 0 and (wrapper in used or wrapper.connection in used):
                _end_session(wrapper)


def _end_session(wrapper: Any) -> None:
    if wrapper.connection is not None:
        roll_back_read_transaction(wrapper)
    # The worker closes a connection with an open transaction, and fails the job.
    is_idle = wrapper.connection is not None and not has_open_transaction(wrapper)
    with suppress(Error):
        if is_idle and _can_reset(wrapper):
            _reset(wrapper)
            return
    with suppress(Exception):
        # Closing only returns a connection to its pool.
        if (pool := getattr(wrapper, "pool", None)) and not _is_shared(wrapper):
            drain_pool(pool)
        if is_idle:
            wrapper.close()


def _is_shared(wrapper: Any) -> bool:
    return get_settings().is_pooled(wrapper.alias) if wrapper.connection is None else is_shared(wrapper)


def _can_reset(wrapper: Any) -> bool:
    """psycopg would miss the statements that it has prepared."""
    return can_reset_fully(wrapper) and wrapper.connection.prepare_threshold is None


def _reset(wrapper: Any) -> None:
    statement = f"{_RESET}; set time zone {sql.quote(wrapper.timezone_name)}"
    try:
        reset_session(wrapper, with_assumed_role(wrapper, statement))
    except Exception:
        discard_connection(wrapper)


def _watch(wrapper: Any) -> None:
    """Execute wrappers miss ``callproc()`` and psycopg's own methods, and a cursor factory misses ``iterator()``."""
    if _on_execute not in wrapper.execute_wrappers:
        # Insert it at the start, because execute_wrapper() removes the last entry when its block ends.
        wrapper.execute_wrappers.insert(0, _on_execute)
    extend_cursors(wrapper, _WatchedCursor)


def _note(connection: Any) -> None:
    if (used := _used.get()) is not None:
        used.add(connection)


def _on_connect(connection: Any, **_: Any) -> None:
    _note(connection)


def _on_execute(execute: Callable[..., Any], query: Any, params: Any, many: bool, context: dict[str, Any]) -> Any:
    _note(context["connection"])
    return execute(query, params, many, context)


class _WatchedCursor:
    def __init__(self, connection: Any, *args: Any, **options: Any) -> None:
        _note(connection)
        super().__init__(connection, *args, **options)  # type: ignore[call-arg]


connection_created.connect(_on_connect)
