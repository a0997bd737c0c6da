"""Interrupt a running handler: raise ``JobStopped`` in its thread, and cancel the statement it waits for.

CPython delivers the exception between bytecodes, so it does not interrupt a call into C.
"""

import ctypes
import logging
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Protocol
from weakref import WeakSet

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created

from django_pgbroker.domain.stops import JobStopped, Stop
from django_pgbroker.runtime.db.interruptions import cancel_statement

_REENTRANT_LOCK = type(threading.RLock())


class Region(Protocol):
    """The code between ``enter`` and ``leave``, in which a handler runs. Interrupts are only raised inside it."""

    def enter(self) -> None: ...

    def leave(self) -> None: ...


class Interruptible:
    """The ``Region`` of one thread. That thread enters and leaves it, and other threads interrupt it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._thread_id: int | None = None
        self._is_thrown = False
        #: Whether the last ``throw`` has yet to raise its exception.
        self.is_pending = False

    @property
    def thread_id(self) -> int | None:
        """The ID of the thread, while a handler is running. Takes no lock, so a signal handler can use it."""
        return self._thread_id

    def enter(self) -> None:
        with self._lock:
            self._thread_id = threading.get_ident()

    def leave(self) -> None:
        """Leave the region and withdraw an exception that has not been delivered yet."""
        while True:
            try:
                with self._lock:
                    if self._is_thrown:
                        _set_exception(threading.get_ident(), None)
                        release_logging_locks()
                    self._thread_id, self._is_thrown = None, False
            except JobStopped:
                continue
            return

    def throw(self, stop: Stop, is_due: Callable[[], bool]) -> bool:
        """Raise ``JobStopped`` in the running handler. Return ``False`` if there is none.

        ``is_due`` is called under the lock to confirm that it is still the intended handler.
        """
        with self._lock:
            if self._thread_id is None or not is_due():
                return False
            self._is_thrown = self.is_pending = True
            _set_exception(self._thread_id, _make_thrown(stop, self))
            return True

    def run_inside(self, action: Callable[[int], None], is_due: Callable[[], bool]) -> None:
        """Call ``action`` with the thread's ID if the intended handler is running. It cannot leave meanwhile."""
        with self._lock:
            if self._thread_id is not None and is_due():
                action(self._thread_id)


def release_logging_locks() -> None:
    """Release the logging locks that this thread holds. Before Python 3.13, an interrupt can leave them locked."""
    handlers = [reference() for reference in logging._handlerList]  # type: ignore[attr-defined]
    for lock in (logging._lock, *(getattr(handler, "lock", None) for handler in handlers)):  # type: ignore[attr-defined]
        with suppress(RuntimeError):  # This thread does not hold it, or has released it completely.
            while isinstance(lock, _REENTRANT_LOCK):
                lock.release()


def _make_thrown(stop: Stop, region: Interruptible) -> type[JobStopped]:
    """Return a subclass without arguments, because CPython creates the instance itself."""

    class Thrown(JobStopped):
        def __init__(self) -> None:
            region.is_pending = False
            super().__init__(stop)

    Thrown.__qualname__ = Thrown.__name__ = JobStopped.__name__
    Thrown.__module__ = JobStopped.__module__
    return Thrown


def _set_exception(thread_id: int, exception: type[BaseException] | None) -> None:
    ctypes.pythonapi.PyThreadState_SetAsyncExc(
        ctypes.c_ulong(thread_id), None if exception is None else ctypes.py_object(exception)
    )


class StatementCanceller:
    """Cancel the statements of other threads. Tracks the Django connections opened after ``start``."""

    def __init__(self) -> None:
        self._by_thread: dict[int, WeakSet[BaseDatabaseWrapper]] = {}

    def start(self) -> None:
        connection_created.connect(self._track, dispatch_uid=self)

    def stop(self) -> None:
        connection_created.disconnect(dispatch_uid=self)

    def _track(self, connection: BaseDatabaseWrapper, **_: Any) -> None:
        self._by_thread.setdefault(threading.get_ident(), WeakSet()).add(connection)

    def cancel_inside(self, region: Interruptible, is_due: Callable[[], bool]) -> None:
        """Cancel the statements of the handler in ``region``. Uses a new thread, because that can be slow."""
        arguments = (self.cancel, is_due)
        threading.Thread(target=region.run_inside, args=arguments, name="pgbroker-cancel", daemon=True).start()

    def cancel(self, thread_id: int) -> None:
        """Cancel a thread's statements, and wait until the servers have received the request."""
        for wrapper in list(self._by_thread.get(thread_id, ())):
            cancel_statement(wrapper)
