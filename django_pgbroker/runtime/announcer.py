"""Send ``NOTIFY`` to wake the workers of a queue, outside the caller's transaction.

A NOTIFY inside the transaction would serialize all commits in the database, and one after each commit would cost a
round trip. So a background thread sends them, at most once per queue in a short window. If one is lost, workers find
the job at their next poll.
"""

import atexit
import os
import threading
import time
from dataclasses import dataclass
from typing import NamedTuple

import psycopg
from django.core import mail
from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.pq import TransactionStatus

from django_pgbroker import telemetry
from django_pgbroker.runtime.connections import open_gateway
from django_pgbroker.runtime.listener import CHANNEL
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.notify import notify_queues

#: A queue is notified immediately, and then at most this often. The last job of a burst is always notified.
WINDOW_SECONDS = 0.02
#: The thread exits and closes its connections after this idle time. Reconnecting delays a job by milliseconds.
IDLE_SECONDS = 30.0
#: Shorter in tests, where an idle connection would block the final DROP DATABASE.
IDLE_SECONDS_IN_TESTS = 0.5
_PAUSE_AFTER_ERROR_SECONDS = 1.0
_FLUSH_SECONDS = 1.0


class Database(NamedTuple):
    """An alias and the database that it currently refers to, which the test runner changes."""

    alias: str
    name: str
    host: str
    port: str


class Wake(NamedTuple):
    database: Database
    queue: str


class Announcer:
    """Collects notifications and sends them from a thread that runs only while there is work."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._waiting: set[Wake] = set()
        self._sent_at: dict[Wake, float] = {}
        self._is_running = False
        self._is_sending = False
        self._is_closing = False

    def announce(self, wake: Wake) -> None:
        # Skipping needs no lock, because a notification that is still waiting is sent after the caller's commit.
        if wake in self._waiting and self._is_running:
            return
        with self._changed:
            self._waiting.add(wake)
            if not self._is_running:
                threading.Thread(target=self._run, name="pgbroker-announcer", daemon=True).start()
                self._is_running = True
            self._changed.notify_all()

    def flush(self, limit_seconds: float) -> bool:
        """Wait until all notifications are sent. Return ``False`` on timeout."""
        with self._changed:
            return self._changed.wait_for(lambda: not (self._waiting or self._is_sending), limit_seconds)

    def close(self, limit_seconds: float) -> bool:
        """Send the remaining notifications, close the connections and stop the thread. Return ``False`` on timeout."""
        with self._changed:
            self._is_closing = True
            self._changed.notify_all()
            is_closed = self._changed.wait_for(lambda: not self._is_running, limit_seconds)
            self._is_closing = False
            return is_closed

    def _run(self) -> None:
        gateways: dict[Database, Gateway] = {}
        is_ended = False
        while not is_ended:
            due = self._take_due()
            try:
                _send(due, gateways)
            except Exception as error:
                telemetry.debug(
                    "notify.failed",
                    f"Could not notify workers. They will find the jobs by polling. Error: {error}".strip(),
                )
                _close(gateways)
                time.sleep(_PAUSE_AFTER_ERROR_SECONDS)
            if not due:
                _close(gateways)
            is_ended = self._finish(due)

    def _take_due(self) -> list[Wake]:
        """Wait for notifications that are due and return them. Return an empty list after the idle time."""
        with self._changed:
            idle_at = time.monotonic() + _idle_seconds()
            while True:
                now = time.monotonic()
                idle_at = now if self._is_closing else idle_at
                due_at = {wake: self._sent_at.get(wake, -WINDOW_SECONDS) + WINDOW_SECONDS for wake in self._waiting}
                if due := [wake for wake, moment in due_at.items() if moment <= now]:
                    self._waiting.difference_update(due)
                    self._sent_at.update(dict.fromkeys(due, now))
                    self._is_sending = True
                    return due
                if not due_at and idle_at <= now:
                    return []
                self._changed.wait(min(due_at.values(), default=idle_at) - now)

    def _finish(self, sent: list[Wake]) -> bool:
        """Mark ``sent`` as done. Return whether the thread should exit because it was idle and still is."""
        with self._changed:
            self._is_sending = False
            is_ended = not sent and not self._waiting
            if is_ended:
                self._is_running = False
                self._sent_at.clear()
            self._changed.notify_all()
            return is_ended


def announce(alias: str, queue: str, connection: BaseDatabaseWrapper | None = None) -> None:
    """Notify a queue from the background thread. Never blocks or raises. Passing ``connection`` saves a lookup."""
    try:
        _announcer.announce(Wake(_identify(alias, connection), queue))
    except Exception as error:
        telemetry.debug(
            "notify.failed",
            f"Could not notify workers. They will find the jobs by polling. Error: {error}".strip(),
            queue=queue,
        )


def announce_on_commit(alias: str, queue: str, connection: BaseDatabaseWrapper | None = None) -> None:
    """Notify a queue when the caller's transaction commits, or immediately if there is none.

    Django can't detect the commit of a transaction that it doesn't manage, as after a raw BEGIN or with autocommit off.
    Workers find those jobs by polling.
    """
    connection = connection or connections[alias]
    if connection.in_atomic_block:
        hook = _Announcement(alias, queue)
        if not _is_registered(connection, hook):
            transaction.on_commit(hook, using=alias, robust=True)
    elif connection.autocommit and connection.connection.pgconn.transaction_status == TransactionStatus.IDLE:
        announce(alias, queue, connection)


@dataclass(frozen=True)
class _Announcement:
    """An ``on_commit()`` callback that compares equal to others for the same queue."""

    alias: str
    queue: str

    def __call__(self) -> None:
        announce(self.alias, self.queue)


def _is_registered(connection: BaseDatabaseWrapper, hook: _Announcement) -> bool:
    """Return whether the latest callback is the same and in the same savepoint, so that a loop adds only one."""
    hooks = connection.run_on_commit
    return bool(hooks) and hooks[-1][1] == hook and hooks[-1][0] == set(connection.savepoint_ids)


def flush_announcements(limit_seconds: float = _FLUSH_SECONDS) -> bool:
    """Wait until all notifications are sent. Return ``False`` on timeout."""
    return _announcer.flush(limit_seconds)


def close_announcer(limit_seconds: float) -> bool:
    """Send the remaining notifications and disconnect, so a database can be dropped. Return ``False`` on timeout."""
    return _announcer.close(limit_seconds)


def _idle_seconds() -> float:
    # Django's test runner creates mail.outbox. It has no hook that runs before it drops the databases.
    return IDLE_SECONDS_IN_TESTS if hasattr(mail, "outbox") else IDLE_SECONDS


def _identify(alias: str, connection: BaseDatabaseWrapper | None = None) -> Database:
    given = (connection or connections[alias]).settings_dict
    return Database(alias, str(given.get("NAME", "")), str(given.get("HOST", "")), str(given.get("PORT", "")))


def _send(due: list[Wake], gateways: dict[Database, Gateway]) -> None:
    for database in {wake.database for wake in due}:
        queues = [wake.queue for wake in due if wake.database == database]
        if database in gateways:
            try:
                notify_queues(gateways[database], CHANNEL, queues)
                continue
            except psycopg.Error:  # The connection may date from before a restart or a failover.
                gateways.pop(database).connection.close()
        if _identify(database.alias) != database:
            continue  # The alias now refers to another database.
        gateways[database] = open_gateway(database.alias, "announcer", statement_timeout="5s")
        notify_queues(gateways[database], CHANNEL, queues)


def _close(gateways: dict[Database, Gateway]) -> None:
    for gateway in gateways.values():
        gateway.connection.close()
    gateways.clear()


def _begin_anew() -> None:
    """Start over in a forked child, which has no notifier thread and must not use its parent's sockets."""
    global _announcer  # noqa: PLW0603
    _announcer = Announcer()


_announcer = Announcer()
if hasattr(os, "register_at_fork"):  # Windows cannot fork.
    os.register_at_fork(after_in_child=_begin_anew)
atexit.register(flush_announcements)
