"""Use Django's connections wherever Celery code can run: in async code, and in processes that serve no requests."""

import asyncio
import os
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from contextlib import contextmanager, nullcontext, suppress
from contextvars import ContextVar, copy_context
from functools import cache, partial
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any

import kombu.exceptions
from asgiref.sync import AsyncToSync
from celery.exceptions import SoftTimeLimitExceeded
from django.db import Error, InterfaceError, OperationalError, connections
from psycopg.pq import TransactionStatus

from django_pgbroker.conf import get_settings
from django_pgbroker.runtime.db.django_connections import (
    discard_connection,
    has_open_transaction,
    is_readable,
    simulated,
    transaction_status,
)
from django_pgbroker.runtime.db.interruptions import finish_interrupted_statement
from django_pgbroker.runtime.db.second_connections import call_on_second_connection
from django_pgbroker.store.errors import BrokerUnavailable, find_sqlstate, is_read_only, wrap_database_error
from django_pgbroker.store.gateway import run_directly

if TYPE_CHECKING:
    from django_pgbroker.contrib.celery.consumer.loans import Loan

#: How long async code waits for the thread of its request, which may itself be waiting for the event loop.
_BUSY_SECONDS = 1.0

#: The background thread closes its connections after this idle time.
_IDLE_SECONDS = 1.0

#: How long a task's retry or next step waits for the database.
_OUTAGE_SECONDS = 60
_RECONNECT_SECONDS = 0.5

_DISK_FULL = "53100"

#: ``use_database`` or ``run_outside_transaction``.
type Use[T] = Callable[[Callable[[], T]], T]

#: Set while a slot of Celery's worker runs a task.
slot_loan: ContextVar["Loan | None"] = ContextVar("pgbroker_slot_loan", default=None)


class BrokerConnectionError(BrokerUnavailable, kombu.exceptions.OperationalError):  # type: ignore[misc]
    """The database cannot be reached. Celery code catches kombu's exception for that."""


class ConnectFailed(BrokerConnectionError):
    """Nothing was sent, so kombu may try again."""


def check_connection() -> None:
    """Raise ``ConnectFailed`` if no database with queues is reachable. This leaves no new connection open."""

    def connect(alias: str) -> None:
        if connections[alias].connection is None:
            connections[alias].ensure_connection()
            connections[alias].close()

    for alias in (aliases := get_settings().databases):
        try:
            return use_database(partial(connect, alias))
        except BrokerConnectionError as error:
            if alias == aliases[-1]:
                raise ConnectFailed.of(error, str(error)) from error
    return None


def use_database[T](function: Callable[[], T]) -> T:
    """Call a function that runs queries. In async code, this blocks the event loop, as any Celery broker does."""
    if not _is_in_event_loop():
        return _call(function)
    call = partial(copy_context().run, _call, function)
    # As sync_to_async() does, use the thread that called async_to_sync(), because it may have a transaction open.
    with suppress(_NoCaller):
        return _run_in_caller(call)
    return run_in_background(function)


def outlast_outage[T](function: Callable[[], T]) -> T:
    """Like ``use_database()``, but try again for a while if the database is unavailable or refuses the write."""
    return _retry(function, use_database, (BrokerUnavailable, _Refused))


def outlast_refusal[T](function: Callable[[], T], use: Use[T]) -> T:
    """Return ``use(function)``, but only try again if nothing was written. A lost connection may have committed."""
    return _retry(function, use, (_Refused,))


class _Refused(Exception):
    """The database is down, read-only or full. Nothing was written, and no transaction is open."""


def _retry[T](function: Callable[[], T], use: Use[T], errors: tuple[type[Exception], ...]) -> T:
    deadline = time.monotonic() + _OUTAGE_SECONDS
    while time.monotonic() < deadline:
        with suppress(*errors):
            return use(partial(_try_write, function))
        time.sleep(_RECONNECT_SECONDS)
    return use(function)


def _try_write[T](function: Callable[[], T]) -> T:
    wrappers = [connections[alias] for alias in get_settings().databases]
    if any(each.connection is not None and has_open_transaction(each) for each in wrappers):
        return function()
    try:
        wrappers[0].ensure_connection()
    except SoftTimeLimitExceeded:
        raise
    except Exception as error:  # A backend can raise anything, for example if its token service is down.
        raise _Refused from error
    try:
        return function()
    except Error as error:
        # Not a failed login: after a lost COMMIT, atomic() reconnects and raises that error instead.
        if not (is_read_only(error) or find_sqlstate(error) == _DISK_FULL):
            raise
        if is_read_only(error):  # After a failover, this server stays a standby.
            for wrapper in wrappers:
                discard_connection(wrapper)
        raise _Refused from error


def run_in_background[T](function: Callable[[], T]) -> T:
    """Call a function in another thread, and so outside of any transaction, and wait for it."""
    return _submit(partial(_call, function)).result()


def run_outside_transaction[T](function: Callable[[], T], *, must_wait: bool = False) -> T:
    """Like ``run_in_background()``, but use this thread's connections if they are open and idle.

    Without ``must_wait``, raise ``NoSecondConnection`` instead of waiting long while this thread holds a connection.
    """
    aliases = get_settings().databases
    held = [alias for alias in aliases if connections[alias].connection is not None]
    if held and not (_is_in_event_loop() or any(has_open_transaction(connections[alias]) for alias in held)):
        return _call(function)
    if must_wait or not held:
        return run_in_background(function)
    return call_on_second_connection(held, _connecting(held), lambda _: _call(function), _submit)


@contextmanager
def _connecting(aliases: list[str]) -> Iterator[None]:
    for wrapper in map(connections.__getitem__, aliases):
        _close_if_broken(wrapper)
        wrapper.ensure_connection()
        run_directly(wrapper.connection, "select")  # A pooler accepts the login, and only makes a query wait.
    yield


def _submit[T](call: Callable[[], T]) -> Future[T]:
    future: Future[T] = Future()
    _start_thread(os.getpid()).put((future, partial(copy_context().run, _call_with_loan, call)))
    return future


def _call_with_loan[T](call: Callable[[], T]) -> T:
    """The server may have no room for a login, because the task's slot holds a connection that it hasn't used."""
    with loan.borrow() if (loan := slot_loan.get()) else nullcontext():
        return call()


def _is_in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


class _NoCaller(Exception):
    """No sync thread is waiting for this async code, or it is busy."""


def _run_in_caller[T](call: Callable[[], T]) -> T:
    try:
        future: Future[T] = AsyncToSync.executors.current.submit(call)
    except (AttributeError, RuntimeError):
        raise _NoCaller from None
    if not wait([future], _BUSY_SECONDS).done and future.cancel():
        raise _NoCaller
    return future.result()


@cache
def _start_thread(_process_id: int) -> SimpleQueue[tuple[Future[Any], Callable[[], Any]]]:
    calls: SimpleQueue[tuple[Future[Any], Callable[[], Any]]] = SimpleQueue()

    def serve() -> None:
        for alias in get_settings().databases:  # Nothing here would commit.
            connections[alias].settings_dict = {**connections[alias].settings_dict, "AUTOCOMMIT": True}
        while True:
            try:
                future, call = calls.get(timeout=_IDLE_SECONDS)
            except Empty:
                with suppress(Exception):
                    connections.close_all()
                future, call = calls.get()
            try:
                future.set_result(call())
            except BaseException as error:
                future.set_exception(error)
            for wrapper in connections.all(initialized_only=True):
                if wrapper.settings_dict["OPTIONS"].get("pool"):  # A slot may be waiting for it.
                    with suppress(Exception):
                        wrapper.close()

    threading.Thread(target=serve, name="pgbroker-celery", daemon=True).start()
    return calls


def _call[T](function: Callable[[], T]) -> T:
    wrappers, is_manual = [connections[alias] for alias in get_settings().databases], False
    for wrapper in wrappers:
        finish_interrupted_statement(wrapper)
        _close_if_broken(wrapper)
        is_manual = is_manual or not wrapper.settings_dict["AUTOCOMMIT"]
    try:
        # With AUTOCOMMIT = False, Celery code doesn't commit after delay(), and can't after the next step of a chain.
        if is_manual and not any(map(_will_commit, wrappers)):
            return run_in_background(function)
        return function()
    except (OperationalError, InterfaceError) as error:
        wrapped = wrap_database_error(error, "use the database")
        if type(wrapped) is not BrokerUnavailable:
            raise
        raise BrokerConnectionError.of(wrapped, str(wrapped)) from error


def _will_commit(wrapper: Any) -> bool:
    """Return whether the caller has its own reason to end a transaction: an atomic block, or writes."""
    if wrapper.in_atomic_block or wrapper in simulated:
        return True
    if (status := transaction_status(wrapper)) != TransactionStatus.INTRANS:
        return status == TransactionStatus.INERROR
    with wrapper.cursor() as cursor:
        cursor.execute("select pg_current_xact_id_if_assigned() is not null")
        return bool(cursor.fetchone()[0])


def _close_if_broken(wrapper: Any) -> None:
    """Django only reconnects between requests, so ``celery beat`` would fail forever after a database restart."""
    if wrapper.connection is None or wrapper.in_atomic_block or wrapper.vendor != "postgresql":
        return
    may_be_broken = wrapper.connection.closed or is_readable(wrapper.connection)
    if may_be_broken and not has_open_transaction(wrapper) and not wrapper.is_usable():
        wrapper.close()
