"""Rebuild the bloated indexes of the live tables without blocking workers or migrations."""

import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from datetime import timedelta
from typing import NamedTuple

import psycopg
from django.utils import timezone

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.schema_locks import MIGRATE_LOCK, REINDEX_LOCK
from django_pgbroker.runtime.db.connections import open_gateway, open_session_gateway
from django_pgbroker.runtime.db.pooled_gateway import pooler_of
from django_pgbroker.runtime.db.poolers import read_process_id
from django_pgbroker.store import reindex as store
from django_pgbroker.store.database_health import BLOATED_RATIO, read_hot_indexes
from django_pgbroker.store.doctor import inspect_server
from django_pgbroker.store.gateway import Gateway

_SESSION_SETTINGS = {
    "statement_timeout": "1h",
    "transaction_timeout": "0",
    # A rebuild waits for older transactions, and autovacuum skips the table meanwhile.
    "lock_timeout": "1min",
    # Releases the locks of a frozen process.
    "idle_session_timeout": "30s",
}

_DELAY_AFTER_FAILURE = timedelta(minutes=15)
_DELAY_AFTER_REBUILD = timedelta(hours=12)

#: Well below PostgreSQL's default ``deadlock_timeout`` of one second.
_MONITOR_SECONDS = 0.1


class ReindexBusy(Exception):
    """Another rebuild or a migration is running."""


class ReindexInterrupted(Exception):
    """The rebuild was cancelled, or timed out waiting for older transactions."""


class IndexChange(NamedTuple):
    """A rebuilt index with its sizes, or without sizes, a dropped leftover of an interrupted rebuild."""

    name: str
    bytes_before: int | None = None
    bytes_after: int | None = None


def find_due_indexes(gateway: Gateway, *, scheduled: bool) -> list[IndexChange]:
    """Return the leftover indexes to drop, then the bloated indexes to rebuild.

    A scheduled run only rebuilds during ``REINDEX_HOUR``, and skips postponed indexes.
    """
    due = [IndexChange(name) for name in store.find_leftover_indexes(gateway)]
    if not scheduled or _read_hour(gateway) == get_settings().reindex_hour:
        bloated = (index for index in read_hot_indexes(gateway) if index.bloat_ratio >= BLOATED_RATIO)
        due += [IndexChange(index.name, index.size_bytes) for index in bloated]
    postponed = store.find_postponed_indexes(gateway) if scheduled and due else set()
    return [index for index in due if index.name not in postponed]


def reindex(
    alias: str,
    report: Callable[[IndexChange], None],
    *,
    scheduled: bool = False,
    should_stop: Callable[[], bool] = lambda: False,
) -> None:
    """Drop leftovers and rebuild bloated indexes one at a time, and call ``report`` after each.

    Raises:
        ConfigurationError: There is no direct connection, or its role doesn't own the tables.
        ReindexBusy, ReindexInterrupted, psycopg.Error: Try again later.
    """
    builder = open_session_gateway(alias, "reindex", **_SESSION_SETTINGS)
    with closing(builder.connection):
        _require_session(builder)
        _require_owner(builder)
        if not store.try_session_lock(builder, REINDEX_LOCK):
            raise ReindexBusy("Another process is rebuilding the indexes.")
        store.abort_on_disconnect(builder)
        with _cancelling_if_blocking(builder, should_stop):
            for index in find_due_indexes(builder, scheduled=scheduled):
                report(_repair(builder, index))


def _repair(builder: Gateway, index: IndexChange) -> IndexChange:
    store.postpone_index(builder, index.name, _DELAY_AFTER_FAILURE)
    if index.bytes_before is None:
        store.drop_index(builder, index.name)
        return index
    store.rebuild_index(builder, index.name)
    store.postpone_index(builder, index.name, _DELAY_AFTER_REBUILD)
    sizes = {each.name: each.size_bytes for each in read_hot_indexes(builder)}
    return index._replace(bytes_after=sizes.get(index.name))


@contextmanager
def _cancelling_if_blocking(builder: Gateway, should_stop: Callable[[], bool]) -> Iterator[None]:
    """Keep migrations out during the block, and cancel the builder's statements as soon as a session has to wait.

    A second session holds the migration lock. If the builder held it, a migration would wait for the builder while the
    builder waits for the migration's snapshot, and PostgreSQL could abort the migration as a deadlock.
    """
    monitor = open_gateway(builder.alias, "reindex monitor", **{**_SESSION_SETTINGS, "statement_timeout": "10s"})
    finished = threading.Event()
    builder_pid = read_process_id(builder.connection)

    def watch() -> None:
        with suppress(psycopg.Error):  # If the monitor is lost, so is the migration lock.
            while not (finished.wait(_MONITOR_SECONDS) or should_stop() or store.has_waiters(monitor, builder_pid)):
                pass
        while not finished.is_set():  # A cancel request between two statements has no effect.
            with suppress(psycopg.Error):
                builder.connection.cancel_safe(timeout=3)
            finished.wait(_MONITOR_SECONDS)

    with closing(monitor.connection):
        _require_session(monitor)
        if not store.try_session_lock(monitor, MIGRATE_LOCK):
            raise ReindexBusy("A migration is running.")
        thread = threading.Thread(target=watch, name="pgbroker-reindex-monitor", daemon=True)
        thread.start()
        try:
            yield
        except psycopg.errors.LockNotAvailable as error:
            raise ReindexInterrupted(
                "Reindexing timed out waiting for a long transaction. Find it with `manage.py pgbroker_doctor`."
            ) from error
        except psycopg.errors.QueryCanceled as error:
            raise ReindexInterrupted("Reindexing was cancelled, for example to let a migration run.") from error
        finally:
            finished.set()
            thread.join()


def _require_session(gateway: Gateway) -> None:
    if pooler_of(gateway).shares_sessions:
        raise ConfigurationError(
            "Indexes cannot be rebuilt through a transaction pooler. Add a direct connection to DATABASES, then set "
            "PGBROKER['LISTEN_DATABASE'] to its alias or run `manage.py pgbroker_reindex --database ALIAS` daily."
        )


def _require_owner(gateway: Gateway) -> None:
    role, owner, is_owner = store.inspect_ownership(gateway)
    if not is_owner:
        raise ConfigurationError(
            f"Role {role} cannot rebuild indexes because {owner} owns the tables. Run `manage.py pgbroker_reindex` "
            "daily with the login that runs your migrations."
        )


def _read_hour(gateway: Gateway) -> int:
    return inspect_server(gateway).read_at.astimezone(timezone.get_default_timezone()).hour
