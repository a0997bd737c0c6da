"""Keep Django's connections usable from job to job, also when a handler leaves a transaction open or forks.

Connections stay open between jobs until their thread has been idle for a while, and ``job_sessions`` resets them.
"""

import os
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from queue import Empty, SimpleQueue
from threading import Thread, current_thread
from typing import Any
from weakref import ref

import psycopg
from asgiref.sync import SyncToAsync, ThreadSensitiveContext
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from django_pgbroker.domain.failures.tracebacks import summarize_traceback
from django_pgbroker.runtime.db.connections import IDLE_SECONDS, UNUSED_SECONDS
from django_pgbroker.runtime.db.django_connections import (
    drain_pool,
    has_open_transaction,
    is_readable,
    leave_standby,
    leave_tenant_schema,
    roll_back_read_transaction,
    transaction_status,
)
from django_pgbroker.runtime.db.interruptions import cancel_statement, finish_interrupted_statement
from django_pgbroker.runtime.db.job_sessions import end_session, has_hung_up, is_unused, reset_pooled
from django_pgbroker.runtime.django_internals import commit_callbacks
from django_pgbroker.worker.handlers.shared_threads import SharedThread

#: How long a job waits for the reset of the shared thread's sessions. Another job's call can hold that up.
_RESET_SECONDS = 0.1


class OpenTransaction(Exception):
    """The handler left a transaction open. It was rolled back, and the job failed."""


def drop_dead_connections() -> None:
    """Close this thread's broken connections, so that the next query reconnects."""
    for wrapper in connections.all(initialized_only=True):
        if wrapper.connection is not None and not wrapper.in_atomic_block and is_dead(wrapper):
            wrapper.close()


def clean_up_connections(
    error: BaseException | None = None, *, closes_all: bool = False, ends_job: bool = True
) -> list[str]:
    """Discard this thread's connections with an open transaction and return their aliases. Reset the others.

    Pooled connections go back to their pool. ``closes_all`` discards every connection. If the handler's ``error`` came
    from a standby, its PostgreSQL connections are discarded too. The query log that ``DEBUG`` keeps is reset.
    Without ``ends_job``, a connection that stays in this thread keeps its session.
    """
    left_open = []
    leave_standby(error)
    for wrapper in connections.all(initialized_only=True):
        leave_tenant_schema(wrapper)
        if wrapper.queries_log and not wrapper.force_debug_cursor:  # Tests force it in order to count queries.
            wrapper.queries_log.clear()
        if wrapper.connection is None and not wrapper.in_atomic_block:
            continue
        if error is None and not closes_all:
            finish_interrupted_statement(wrapper)
        roll_back_read_transaction(wrapper)
        if has_open_transaction(wrapper):
            left_open.append(wrapper.alias)
            _discard(wrapper)
        elif closes_all:
            _discard(wrapper)
        elif wrapper.settings_dict.get("OPTIONS", {}).get("pool"):
            end_session(wrapper)
            wrapper.close()
        elif ends_job:
            end_session(wrapper)
    return left_open


def wait_for_work[T](queue: SimpleQueue[T], idle_since: float, is_needed: Callable[[], object] = bool) -> T:
    """Return the next item. Close this thread's connections once it has been idle for long enough, unless needed."""
    for seconds, closes_used in ((UNUSED_SECONDS, False), (IDLE_SECONDS, True)):
        with suppress(Empty):
            return queue.get(timeout=max(idle_since + seconds - time.monotonic(), 0.0))
        while is_needed():
            with suppress(Empty):
                return queue.get(timeout=seconds)
        _close_connections(closes_used=closes_used)
    _cleanup_thread.close_connections()
    return queue.get()


def _close_connections(*, closes_used: bool = True) -> None:
    for wrapper in connections.all(initialized_only=True):
        if closes_used or is_unused(wrapper.connection) or wrapper.settings_dict.get("OPTIONS", {}).get("pool"):
            with suppress(Exception):
                wrapper.close()


def is_dead(wrapper: BaseDatabaseWrapper) -> bool:
    """Return whether a connection is broken. Only connections to other databases than PostgreSQL are pinged."""
    try:
        return not wrapper.is_usable() if transaction_status(wrapper) is None else has_hung_up(wrapper)
    except Exception:
        return True


def check_pooled_connections() -> None:
    """Keep Django's pools from handing out connections that a failover has closed, or that have a job's settings.

    ``CONN_HEALTH_CHECKS`` does the first, but is off by default. psycopg_pool has no public way to add a check.
    """
    for wrapper in connections.all():
        pool: Any = wrapper.vendor == "postgresql" and getattr(wrapper, "pool", None)
        if pool and getattr(pool._check, "func", None) is not _check_pooled:
            pool._check = partial(_check_pooled, pool, wrapper.alias, pool._check)


def _check_pooled(
    pool: Any, alias: str, check: Callable[..., None] | None, connection: psycopg.Connection[Any]
) -> None:
    if check:
        check(connection)
    elif is_readable(connection):
        connection.close()
        drain_pool(pool)  # The pool would wait longer after each further dead connection.
        raise psycopg.OperationalError("The server has closed this connection.")
    reset_pooled(alias, connection)


def _discard(wrapper: BaseDatabaseWrapper) -> None:
    """Close a connection and delete its wrapper, which would stay unusable after a close inside a transaction."""
    commit_callbacks(wrapper).clear()
    cancel_statement(wrapper)
    with suppress(Exception):
        wrapper.close()
    del connections[wrapper.alias]


class _Run:
    """Stands for one call of a synchronous handler. Only that call's context refers to it."""

    has_sync_calls = False


_run: ContextVar[_Run] = ContextVar("pgbroker_handler_run")


class OneThread(ThreadPoolExecutor):
    """Runs the synchronous calls from ``asyncio.run()``, and refuses one that would wait for itself."""

    def __init__(self) -> None:
        super().__init__(1, "pgbroker-asyncio", self._begin)
        self._thread: Thread | None = None

    def _begin(self) -> None:
        self._thread = current_thread()

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        if current_thread() is self._thread:
            raise RuntimeError("asyncio.run() inside sync_to_async() would deadlock. Use async_to_sync() there.")
        return super().submit(fn, *args, **kwargs)


class _CleanupThread(OneThread):
    """A thread that checks its connections before and after every call."""

    _is_used = False
    _jobs = SharedThread[ref[object]](lambda run: run())

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        (run := _run.get()).has_sync_calls = True
        return self.submit_for(run, partial(fn, *args, **kwargs))

    def end_run(self, run: _Run) -> None:
        with suppress(RuntimeError):  # The process is exiting.
            wait([super().submit(self._jobs.leave, ref(run))], _RESET_SECONDS)

    def submit_for(self, run: object, function: Callable[[], Any]) -> Future[Any]:
        self._is_used = True
        return super().submit(_call_and_clean_up, self._jobs, ref(run), function)

    def close_connections(self) -> None:
        if self._is_used:
            self._is_used = False
            with suppress(RuntimeError):  # The process is exiting.
                super().submit(_close_connections)


def _call_and_clean_up(jobs: SharedThread[ref[object]], run: ref[object], function: Callable[[], Any]) -> Any:
    jobs.switch_to(run)
    drop_dead_connections()
    try:
        with jobs.keeping_settings(run):
            value = function()
    except BaseException as error:
        clean_up_connections(error, ends_job=False)
        raise
    if aliases := clean_up_connections(ends_job=False):
        raise OpenTransaction(
            f"Synchronous code called from asyncio.run() left a transaction open on {', '.join(aliases)}, so "
            "it was rolled back. Other jobs share this connection. Finish each transaction in the function "
            "that starts it."
        )
    return value


def assign_sync_thread(context: ThreadSensitiveContext, thread: Executor) -> Any:
    """Choose the thread in which ``sync_to_async()`` runs the calls of a context. Return the previous thread."""
    threads: Any = SyncToAsync.context_to_thread_executor
    previous, threads[context] = threads.get(context), thread
    return previous


def enter_sync_context(context: ThreadSensitiveContext) -> None:
    """Like ``async with context``, but also for synchronous code, and without stopping the thread afterwards."""
    SyncToAsync.thread_sensitive_context.set(context)


_cleanup_context = ThreadSensitiveContext()
_cleanup_thread = _CleanupThread()
assign_sync_thread(_cleanup_context, _cleanup_thread)


def call_in_shared_thread(run: object, function: Callable[[], Any]) -> Future[Any]:
    """Use the process's one thread for such calls. The calls for ``run`` keep their settings while it exists."""
    return _cleanup_thread.submit_for(run, function)


def clean_up_after_asyncio_run() -> None:
    """Check the connections of Django's async methods when a handler calls ``asyncio.run()``.

    By default, asgiref runs them in one global thread whose connection nothing would check.
    """
    enter_sync_context(_cleanup_context)
    _run.set(_Run())


@contextmanager
def replace_asyncio_thread(thread: ThreadPoolExecutor) -> Iterator[None]:
    """Run the synchronous calls of handlers that use ``asyncio.run()`` in another thread."""
    previous = assign_sync_thread(_cleanup_context, thread)
    try:
        yield
    finally:
        assign_sync_thread(_cleanup_context, previous)


def end_call(process_id: int) -> None:
    """Call this after a handler, in the context of ``clean_up_after_asyncio_run()``."""
    end_fork(process_id)
    if (run := _run.get()).has_sync_calls:
        _cleanup_thread.end_run(run)


def end_fork(process_id: int) -> None:
    """Exit if this is a fork of ``process_id`` that returned from the handler.

    It would otherwise report the job that its parent is still running, and run its copy of the backlog.
    """
    if os.getpid() == process_id:
        return
    if error := sys.exception():
        sys.stderr.write(summarize_traceback(error))
        sys.stderr.flush()
    os._exit(1 if error else 0)
