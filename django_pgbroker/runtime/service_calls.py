"""Limit how long the scheduler waits for another service, whose client may have no timeout."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar, copy_context

from django.db import connections

_timeout: ContextVar[float | None] = ContextVar("pgbroker_service_timeout", default=None)

#: For each service, the last call that timed out.
_overdue: dict[str, threading.Thread] = {}


@contextmanager
def service_timeout(seconds: float) -> Iterator[None]:
    """Apply a timeout to each ``call_service()`` in the block."""
    token = _timeout.set(seconds)
    try:
        yield
    finally:
        _timeout.reset(token)


def call_service[T](service: str, call: Callable[[], T]) -> T:
    """Return ``call()``. After a timeout, later calls fail immediately until that one has finished."""
    if (seconds := _timeout.get()) is None:
        return call()
    if service not in _overdue or not _overdue[service].is_alive():
        future = Future[T]()
        thread = threading.Thread(
            target=copy_context().run, args=(_run, call, future), name="pgbroker-service", daemon=True
        )
        thread.start()
        thread.join(seconds)
        if future.done():
            return future.result()
        _overdue[service] = thread
    raise TimeoutError(f"{service} did not respond within {seconds:g}s.")


def _run[T](call: Callable[[], T], future: Future[T]) -> None:
    _timeout.set(None)
    try:
        future.set_result(call())
    except BaseException as error:
        future.set_exception(error)
    finally:
        connections.close_all()
