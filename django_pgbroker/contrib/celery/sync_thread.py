"""Give each task in Celery's worker its own thread for ``sync_to_async()``, as Django does for an ASGI request.

Under ``asyncio.run()``, asgiref would use one thread for all tasks, and Celery never closes that thread's connections.
"""

from collections.abc import Callable
from concurrent.futures import Executor, Future, wait
from functools import partial
from threading import Lock
from typing import Any

from asgiref.sync import ThreadSensitiveContext
from django.db import connections

from django_pgbroker.contrib.celery.connections import slot_loan
from django_pgbroker.runtime.db.job_sessions import own_sessions
from django_pgbroker.worker.handlers.hygiene import (
    OneThread,
    assign_sync_thread,
    call_in_shared_thread,
    clean_up_connections,
    enter_sync_context,
)

#: A call that a time limit has cut off may still be running.
_CLOSE_SECONDS = 1.0


class SyncThread(Executor):
    """Serves the current context from its creation on. The thread only starts with the first call."""

    def __init__(self) -> None:
        self._thread: OneThread | None = None
        self._loan = slot_loan.get()
        self._is_closed = False
        self._closing = Lock()
        assign_sync_thread(context := ThreadSensitiveContext(), self)
        enter_sync_context(context)

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        with self._closing:
            if self._is_closed:
                return call_in_shared_thread(self, partial(fn, *args, **kwargs))
            if self._thread is None:
                self._thread = OneThread()
                self._thread.submit(own_sessions)
                if self._loan:
                    self._thread.submit(self._loan.offer)
            return self._thread.submit(fn, *args, **kwargs)

    def close(self) -> None:
        """End the thread and its sessions. All async code that outlives its task shares one other thread."""
        with self._closing:
            thread, self._thread, self._is_closed = self._thread, None, True
        if thread:
            thread.submit(clean_up_connections)
            wait([thread.submit(connections.close_all)], _CLOSE_SECONDS)
            thread.shutdown(wait=False)
