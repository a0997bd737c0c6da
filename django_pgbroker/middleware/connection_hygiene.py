"""``ConnectionHygieneMiddleware``: session settings that a handler changed do not reach the next job.

That connections live and have no transaction open is always seen to; this is for handlers that say ``SET``.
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
        """Called for every job."""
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
            # the connections of async code live in the thread of its synchronous calls
            await sync_to_async(reset_sessions, thread_sensitive=True)()


def reset_sessions() -> None:
    """Reset this thread's open connections. That of an atomic job is reset after its commit; a rollback undoes SET."""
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
