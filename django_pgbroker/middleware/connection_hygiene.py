"""Middleware that keeps a handler's session state from affecting the next job.

The worker always checks for broken connections and open transactions, with or without this middleware.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from asgiref.sync import iscoroutinefunction, markcoroutinefunction, sync_to_async
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from django_pgbroker.conf import get_settings
from django_pgbroker.runtime.db.django_connections import discard_connection, reset_session, with_assumed_role
from django_pgbroker.runtime.db.shared_sessions import can_reset_fully
from django_pgbroker.worker.handlers.context import JobContext

#: Cursors and prepared statements stay, because psycopg would miss them.
_RESET = "reset role; reset all; unlisten *; select pg_advisory_unlock_all(); discard temp"


class ConnectionHygieneMiddleware:
    """Reset the handler's database sessions after each job and reapply Django's session settings.

    It undoes `SET`, `SET ROLE` and `LISTEN`, releases advisory locks and drops temporary tables. Where the session may
    be shared, it only undoes `SET`: in async handlers, in inline mode, behind a transaction pooler and with a custom
    database backend. This costs one or two round trips per open connection. A connection that can't be reset is closed.
    """

    sync_capable = True
    async_capable = True
    #: Set this in a subclass to undo only `SET`.
    resets_only_settings = False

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
            reset_sessions(is_shared=self.resets_only_settings or get_settings().inline)

    async def _acall(self, ctx: JobContext) -> Any:
        try:
            return await self._call_next(ctx)
        finally:
            # The connections of async code belong to the thread that runs its synchronous calls.
            await sync_to_async(reset_sessions, thread_sensitive=True)()


def reset_sessions(*, is_shared: bool = True) -> None:
    """Reset this thread's open connections. For an atomic job, wait for the commit, since a rollback undoes SET."""
    for wrapper in connections.all(initialized_only=True):
        if wrapper.vendor != "postgresql" or wrapper.connection is None:
            continue
        if wrapper.in_atomic_block:
            wrapper.on_commit(partial(_reset, wrapper, is_shared))
        else:
            _reset(wrapper, is_shared)


def _reset(wrapper: BaseDatabaseWrapper, is_shared: bool) -> None:
    try:
        if is_shared or not can_reset_fully(wrapper):
            reset_session(wrapper)
        else:
            reset_session(wrapper, with_assumed_role(wrapper, _RESET))
    except Exception:
        discard_connection(wrapper)
