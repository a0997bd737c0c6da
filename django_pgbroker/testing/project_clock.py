"""Make ``pgbroker.clock()`` follow ``timezone.now()`` in a test that has moved it, and stand still in ``run_jobs()``.

The function is wrapped so that it prefers a transaction-local setting, which is sent with each of our statements on
Django's connections. A test that leaves the time alone gets neither, until it calls ``run_jobs()``.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any
from weakref import WeakSet

import psycopg
from django.db import Error, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.pq import PipelineStatus, TransactionStatus

from django_pgbroker.domain.validation import ProjectTime
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.runtime.clocks import HeldTime, read_uptime
from django_pgbroker.runtime.db.local_settings import add_source, reads_no_rows, with_local_settings
from django_pgbroker.store.gateway import run_directly
from django_pgbroker.testing.database import is_test_database

_SETTING = "pgbroker.test_clock"
_WRAPPER = f"select coalesce(nullif(current_setting('{_SETTING}', true), '')::timestamptz, ("

#: Held by a transaction that replaces the function. Another connection of the same test must not wait for its end.
TRY_LOCK = f"pg_try_advisory_xact_lock(hashtext('{_SETTING}'), 0)"

_REPLACE = f"""
do $replace$ declare wrapper text := $${_WRAPPER}$$; body text; begin
    select {{body}} into body from pg_proc
    where proname = 'clock' and pronamespace = to_regnamespace('pgbroker') and {{condition}}
      and pg_has_role(proowner, 'usage') and current_setting('transaction_read_only') = 'off';
    if found and {TRY_LOCK} then
        execute 'create or replace function pgbroker.clock() returns timestamptz language sql stable parallel safe as '
            || quote_literal(body);
    end if;
end $replace$
"""  # noqa: S608 - constants
_WRAP = _REPLACE.format(body="wrapper || prosrc || '))'", condition="not starts_with(prosrc, wrapper)")
_UNWRAP = _REPLACE.format(body="left(replace(prosrc, wrapper, ''), -2)", condition="starts_with(prosrc, wrapper)")

#: The rounding of two clocks. Any larger step of ``timezone.now()`` makes us compare it with the server's time again.
_TOLERANCE_SECONDS = 0.000_1


@dataclass
class _State:
    #: The least and the most that ``timezone.now()`` was ahead of the uptime, when it last showed the server's time.
    real_offset: tuple[float, float] | None = None
    #: The connections whose transaction may still have the setting.
    senders: WeakSet[psycopg.Connection[Any]] = field(default_factory=WeakSet)
    has_source: bool = False


_state = _State()

#: The open ``freeze_clock()`` blocks, which take precedence.
frozen_clocks: list[object] = []

#: The times that the database was given instead of its own. A row with one of them was written on a test's clock.
sent_times: set[datetime] = set()


def follow_project_clock(wrapper: BaseDatabaseWrapper) -> bool:
    """Send the test's time with a connection's statements, if it isn't the real time. Return whether it isn't."""
    if frozen_clocks or not (HeldTime.current or _has_moved()):
        return False
    with suppress(Error, psycopg.Error):  # The caller's own statement reports the problem.
        if not is_test_database(wrapper.alias, wrapper.settings_dict["NAME"] or ""):
            return False
        wrapper.ensure_connection()
        if _is_ready(raw := wrapper.connection):
            is_moved = _has_moved() and not _shows_server_time(raw)
            if is_moved or HeldTime.current:
                _send_time_on(wrapper)
            return is_moved
    return False


@contextmanager
def holding_clock(aliases: Sequence[str]) -> Iterator[bool]:
    """Stop the clock for the block, unless it is frozen. Yield whether the test has moved ``timezone.now()``."""
    if frozen_clocks:
        yield False
        return
    wrappers = [connections[alias] for alias in aliases]
    is_moved = any([*map(follow_project_clock, wrappers)])
    began = ProjectTime.now() if is_moved or _is_datetime() else datetime.now(UTC)
    at = began if is_moved else max(map(read_clock, aliases))
    try:
        with HeldTime(at, began).hold():
            for wrapper in wrappers:
                follow_project_clock(wrapper)
            yield is_moved
    finally:
        for wrapper in wrappers:
            if wrapper.connection and _is_ready(wrapper.connection) and not (is_moved or HeldTime.current):
                _run_unlogged(wrapper, _UNWRAP)


def _is_datetime() -> bool:
    """A mock of ``timezone.now()`` can return anything."""
    return isinstance(ProjectTime.read_now(), datetime)


def _measure_offset() -> tuple[float, float]:
    before = read_uptime()
    now = ProjectTime.now().timestamp()
    return now - read_uptime() - _TOLERANCE_SECONDS, now - before + _TOLERANCE_SECONDS


def _has_moved() -> bool:
    """Return whether ``timezone.now()`` may differ from the server's time. This spares most tests a query."""
    if not _is_datetime():
        return False
    if _state.real_offset is None:
        return True
    least, most = _measure_offset()
    return most < _state.real_offset[0] or least > _state.real_offset[1]


def _shows_server_time(raw: psycopg.Connection[Any]) -> bool:
    before = ProjectTime.now().timestamp()
    server = float(run_directly(raw, "select extract(epoch from clock_timestamp())").get_value(0, 0) or 0)
    if not before <= server <= ProjectTime.now().timestamp():
        return False
    # The narrowest of a few, because the thread can lose the CPU during one.
    _state.real_offset = min((_measure_offset() for _ in range(3)), key=lambda offset: offset[1] - offset[0])
    return True


def _is_ready(raw: psycopg.Connection[Any]) -> bool:
    is_working = raw.pgconn.transaction_status in (TransactionStatus.IDLE, TransactionStatus.INTRANS)
    return is_working and raw.pgconn.pipeline_status == PipelineStatus.OFF


def _send_time_on(wrapper: BaseDatabaseWrapper) -> None:
    if not _state.has_source:
        _state.has_source = True
        add_source(_write_setting)
    wrapper.connection.cursor_factory = with_local_settings(wrapper.connection.cursor_factory)
    _run_unlogged(wrapper, _WRAP)  # Each time, because a rollback undoes it.


def _run_unlogged(wrapper: BaseDatabaseWrapper, text: str) -> None:
    """Join an ``atomic()`` block even as its first statement, but begin no transaction otherwise."""
    if wrapper.in_atomic_block:
        psycopg.Cursor(wrapper.connection).execute(text, prepare=False)
    else:
        run_directly(wrapper.connection, text)


def _write_setting(raw: psycopg.Connection[Any], text: str) -> tuple[str, ...]:
    if "pgbroker" not in text or reads_no_rows(text):
        return ()
    is_moved = _has_moved()
    if (is_moved or HeldTime.current) and not frozen_clocks:
        at = HeldTime.current.at if HeldTime.current else ProjectTime.now()
        if is_moved:
            sent_times.add(at)
        _state.senders.add(raw)
        return (f"set local {_SETTING} = '{at.isoformat()}'; ",)
    if raw.pgconn.transaction_status == TransactionStatus.IDLE:
        _state.senders.discard(raw)
    return (f"set local {_SETTING} = ''; ",) if raw in _state.senders else ()
