"""Use a second connection, in another thread, without waiting long for it.

A caller that holds a connection of a full pool could otherwise wait for others that do the same.
"""

import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future, InvalidStateError, wait
from contextlib import AbstractContextManager, suppress

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from django_pgbroker.tenancy import Scoped, active_scope

#: The wait for a pool. It is short, because a worker's heartbeats may be waiting for the same pool.
WAIT_SECONDS = 2.0

#: The extra time for a login, which can be slow without any shortage. PgBouncer only makes the first query wait.
_LOGIN_SECONDS = 5.0
_CHECK_SECONDS = 0.05


class NoSecondConnection(Exception):
    """The function wasn't called, and never will be."""


def start_in_thread(call: Callable[[], None], name: str) -> None:
    """A ``start`` for ``call_on_second_connection()``, whose thread has the caller's active tenants."""
    scope = active_scope.get()

    def run() -> None:
        with Scoped(scope):
            call()

    threading.Thread(target=run, name=name, daemon=True).start()


def call_on_second_connection[C, T](
    aliases: Iterable[str],
    connecting: AbstractContextManager[C],
    function: Callable[[C], T],
    start: Callable[[Callable[[], None]], object],
    min_seconds: float = 0.0,
) -> T:
    """Return the result of ``function`` inside ``connecting``. ``start`` passes a call to the other thread.

    The whole wait for the connection lasts at least ``min_seconds``.

    Raises:
        NoSecondConnection: Entering ``connecting``, which connects to the aliases, failed or took too long.
    """
    future: Future[T] = Future()
    logins = [alias for alias in aliases if not connections[alias].settings_dict["OPTIONS"].get("pool")]
    wrappers: list[BaseDatabaseWrapper] = []

    def run() -> None:
        if future.cancelled():
            return
        try:
            wrappers.extend(connections[alias] for alias in logins)
            with connecting as connection:
                if not future.set_running_or_notify_cancel():
                    return
                value = function(connection)
            future.set_result(value)
        except BaseException as error:
            with suppress(InvalidStateError):  # The caller has stopped waiting.
                future.set_exception(error if future.running() else NoSecondConnection())

    start(run)
    not_before = time.monotonic() + min_seconds
    try:
        # Django's connect() goes on to run queries after the login, such as one for the time zone.
        deadline = time.monotonic() + (_LOGIN_SECONDS if logins else 0)
        while not (future.done() or any(each.connection for each in wrappers)) and time.monotonic() < deadline:
            wait([future], _CHECK_SECONDS)
        wait([future], max(WAIT_SECONDS, not_before - time.monotonic()))
    finally:
        future.cancel()
    if future.cancelled():
        raise NoSecondConnection
    return future.result()
