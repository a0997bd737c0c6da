"""Use a second connection, in another thread, without waiting long for it.

A caller that holds a connection of a full pool could otherwise wait for others that do the same.
"""

import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future, InvalidStateError, wait
from contextlib import AbstractContextManager, suppress

from django.db import connections

#: The wait for a pool. It is short, because a worker's heartbeats may be waiting for the same pool.
WAIT_SECONDS = 2.0

#: The extra time for a login, which can be slow without any shortage. PgBouncer only makes the first query wait.
_LOGIN_SECONDS = 5.0


class NoSecondConnection(Exception):
    """The function wasn't called, and never will be."""


def call_on_second_connection[C, T](
    aliases: Iterable[str],
    connecting: AbstractContextManager[C],
    function: Callable[[C], T],
    start: Callable[[Callable[[], None]], object],
) -> T:
    """Return the result of ``function`` inside ``connecting``. ``start`` passes a call to the other thread.

    Raises:
        NoSecondConnection: Connecting to the aliases or entering ``connecting`` failed, or took too long.
    """
    future: Future[T] = Future()
    logins = [alias for alias in aliases if not connections[alias].settings_dict["OPTIONS"].get("pool")]
    logged_in = threading.Event()
    future.add_done_callback(lambda _: logged_in.set())

    def run() -> None:
        if future.cancelled():
            return
        try:
            for alias in logins:
                connections[alias].ensure_connection()
            logged_in.set()
            with connecting as connection:
                if not future.set_running_or_notify_cancel():
                    return
                value = function(connection)
            future.set_result(value)
        except BaseException as error:
            with suppress(InvalidStateError):  # The caller has stopped waiting.
                future.set_exception(error if future.running() else NoSecondConnection())

    start(run)
    try:
        logged_in.wait(_LOGIN_SECONDS if logins else 0)
        wait([future], WAIT_SECONDS)
    finally:
        future.cancel()
    if future.cancelled():
        raise NoSecondConnection
    return future.result()
