"""Middleware that keeps a handler's ``SET`` commands from affecting the next job.

The worker always checks for broken connections and open transactions, with or without this middleware.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from asgiref.sync import iscoroutinefunction, markcoroutinefunction, sync_to_async
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from django_pgbroker.runtime.django_connections import discard_connection, reset_session
from django_pgbroker.worker.handlers.context import JobContext


class ConnectionHygieneMiddleware:
    """Run `RESET ALL` on the handler's database connections after each job and reapply Django's session settings.

    This costs one or two round trips per open connection. Roles, advisory locks, temporary tables and `LISTEN` are not
    reset. A connection that can't be reset is closed.
    """

    sync_capable = True
    async_capable = True

    def __init__(self, call_next: Callable[[JobContext], Any]) -> None:
        self._call_next = call_next
        self._is_async = iscoroutinefunction(call_next)
        if self._is_async:
            markcoroutinefunction(self)

    def __call__(self, ctx: JobContext) -> Any:
        if self._is_async:
            return self._acall(ctx)
        try:
            return self._call_next(ctx)
        finally:
            reset_sessions()

    async def _acall(self, ctx: JobContext) -> Any:
        try:
            return await self._call_next(ctx)
        finally:
            # The connections of async code belong to the thread that runs its synchronous calls.
            await sync_to_async(reset_sessions, thread_sensitive=True)()


def reset_sessions() -> None:
    """Reset this thread's open connections. For an atomic job, wait for the commit, since a rollback undoes SET."""
    for wrapper in connections.all(initialized_only=True):
        if wrapper.vendor != "postgresql" or wrapper.connection is None:
            continue
        if wrapper.in_atomic_block:
            wrapper.on_commit(partial(_reset, wrapper))
        else:
            _reset(wrapper)


def _reset(wrapper: BaseDatabaseWrapper) -> None:
    try:
        reset_session(wrapper)
    except Exception:
        discard_connection(wrapper)
