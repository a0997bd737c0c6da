"""Give each task in Celery's worker its own thread for ``sync_to_async()``, as Django does for an ASGI request.

Under ``asyncio.run()``, asgiref would use one thread for all tasks, and Celery never closes that thread's connections.
"""

from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor, wait
from threading import get_ident
from typing import Any

from asgiref.sync import ThreadSensitiveContext
from django.db import connections

from django_pgbroker.runtime.db.job_sessions import own_sessions
from django_pgbroker.worker.handlers.hygiene import assign_sync_thread, clean_up_connections, enter_sync_context

#: A call that a time limit has cut off may still be running.
_CLOSE_SECONDS = 1.0


class SyncThread(Executor):
    """Serves the current context from its creation on. The thread only starts with the first call."""

    def __init__(self) -> None:
        self._pool: ThreadPoolExecutor | None = None
        self._thread_id: int | None = None
        assign_sync_thread(context := ThreadSensitiveContext(), self)
        enter_sync_context(context)

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        if get_ident() == self._thread_id:
            raise RuntimeError("asyncio.run() inside sync_to_async() would deadlock. Use async_to_sync() there.")
        self._pool = self._pool or ThreadPoolExecutor(1, "pgbroker-asyncio", self._begin)
        return self._pool.submit(fn, *args, **kwargs)

    def _begin(self) -> None:
        self._thread_id = get_ident()
        own_sessions()

    def close(self) -> None:
        """End the thread and its sessions. Async code that outlives the task gets another thread."""
        pool, self._pool, self._thread_id = self._pool, None, None
        if pool:
            pool.submit(clean_up_connections)
            wait([pool.submit(connections.close_all)], _CLOSE_SECONDS)
            pool.shutdown(wait=False)
