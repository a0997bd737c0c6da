"""Use a second connection, in another thread, without waiting long for it.

A caller that holds a connection of a full pool could otherwise wait for others that do the same.
"""

from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError, wait
from contextlib import AbstractContextManager, suppress

#: This is enough for a login, and short enough for a worker's heartbeats, which wait for the same pool.
WAIT_SECONDS = 2.0


class NoSecondConnection(Exception):
    """The function wasn't called, and never will be."""


def call_on_second_connection[C, T](
    connecting: AbstractContextManager[C], function: Callable[[C], T], start: Callable[[Callable[[], None]], object]
) -> T:
    """Return the result of ``function`` inside ``connecting``. ``start`` passes a call to the other thread.

    Raises:
        NoSecondConnection: Entering ``connecting`` failed or took too long.
    """
    future: Future[T] = Future()

    def run() -> None:
        if future.cancelled():
            return
        try:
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
        wait([future], WAIT_SECONDS)
    finally:
        future.cancel()
    if future.cancelled():
        raise NoSecondConnection
    return future.result()
