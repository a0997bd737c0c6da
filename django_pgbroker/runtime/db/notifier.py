"""Send ``NOTIFY`` to wake workers, outside the caller's transaction.

A NOTIFY inside the transaction would serialize all commits in the database, so the caller sends it after the commit.
That costs a round trip. A process that enqueues often leaves it to a thread, which sends on a worker's shared
connection or on its own, and at a limited rate if the database receives many jobs. If a notification is lost, workers
find the job at their next poll.
"""

import atexit
import os
import threading
import time
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple

import psycopg
from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.utils.connection import ConnectionDoesNotExist
from psycopg.pq import TransactionStatus

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.runtime.clocks import read_uptime
from django_pgbroker.runtime.db.connections import IDLE_SECONDS, open_stateless_gateway
from django_pgbroker.runtime.db.interruptions import finish_interrupted_statement
from django_pgbroker.runtime.db.listener import BREAKERS_CHANGED, CHANNEL, worker_connections
from django_pgbroker.runtime.django_internals import are_tests_running, commit_callbacks, savepoint_ids
from django_pgbroker.store.gateway import CallerGateway, Gateway, read_results
from django_pgbroker.store.queues import send_notifications

#: A queue is notified immediately up to ``BURST`` times in a row, and on average at most once per window. The last job
#: is always notified. Each notification costs a transaction here, and two in every worker that listens.
WINDOW_SECONDS = 0.03
BURST = 4
#: Callers notify on their own connections until the process is this many notifications ahead of one per window.
DIRECT_BURST = 100
#: The thread sends a caller's notification without delay while all producers together enqueue at most one job in this
#: time, apart from bursts. At higher rates, a notification for each job would overload the listeners.
PROMPT_SECONDS = 1 / 150
#: The thread closes its connections after ``IDLE_SECONDS``. In tests, they would block the final DROP DATABASE.
IDLE_SECONDS_IN_TESTS = 0.5
_PAUSE_AFTER_ERROR_SECONDS = 1.0
_FLUSH_SECONDS = 1.0


class Database(NamedTuple):
    """An alias and the database that it currently refers to, which the test runner changes."""

    alias: str
    name: str
    host: str
    port: str


class Notification(NamedTuple):
    database: Database
    queue: str


class Notifier:
    """Sends notifications, with a thread that runs only while there is work."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        #: Each unsent notification, and whether it is prompt.
        self._waiting: dict[Notification, bool] = {}
        #: When each queue's allowance is a full burst again.
        self._refilled_at: dict[Notification, float] = {}
        self._quiet_at = self._prompt_at = 0.0
        #: By alias, the ID of this process's latest job.
        self._job_ids: dict[str, int] = {}
        self._is_running = False
        self._is_sending = False
        self._is_closing = False

    def add(self, notification: Notification, *, is_prompt: bool = False) -> None:
        # Skipping needs no lock, because a notification that is still waiting is sent after the caller's commit.
        if notification in self._waiting and self._is_running:
            return
        with self._changed:
            self._waiting[notification] = is_prompt
            if not self._is_running:
                threading.Thread(target=self._run, name="pgbroker-announcer", daemon=True).start()
                self._is_running = True
            self._changed.notify_all()

    def is_quiet(self) -> bool:
        """Count a notification, and return whether they are rare. A count that is lost in a race doesn't matter."""
        now = read_uptime()
        self._quiet_at = _spend(self._quiet_at, now, DIRECT_BURST + BURST, WINDOW_SECONDS)
        return self._quiet_at <= now + DIRECT_BURST * WINDOW_SECONDS

    def is_prompt(self) -> bool:
        """Like ``is_quiet()``, for the rate up to which they don't wait for the window."""
        now = read_uptime()
        self._prompt_at = _spend(self._prompt_at, now, DIRECT_BURST + BURST, PROMPT_SECONDS)
        return self._prompt_at <= now + DIRECT_BURST * PROMPT_SECONDS

    def count_other_jobs(self, alias: str, job_id: int) -> None:
        others, self._job_ids[alias] = job_id - self._job_ids.get(alias, job_id) - 1, job_id
        if others > 0:
            self._prompt_at = _spend(self._prompt_at, read_uptime(), DIRECT_BURST + BURST, PROMPT_SECONDS, others)

    def _due_at(self, notification: Notification) -> float:
        if self._waiting.get(notification):
            return 0.0
        return self._refilled_at.get(notification, 0.0) - (BURST - 1) * WINDOW_SECONDS

    def _record_sent(self, notification: Notification, now: float) -> None:
        self._refilled_at[notification] = _spend(self._refilled_at.get(notification, now), now, BURST, WINDOW_SECONDS)

    def may_send(self, notification: Notification) -> bool:
        return notification not in self._waiting and self._due_at(notification) <= read_uptime()

    def record(self, notification: Notification) -> None:
        with self._changed:
            self._record_sent(notification, read_uptime())

    def is_waiting(self, notification: Notification) -> bool:
        return notification in self._waiting

    def flush(self, timeout: float) -> bool:
        """Wait until all notifications are sent. Return ``False`` on timeout."""
        with self._changed:
            return self._changed.wait_for(lambda: not (self._waiting or self._is_sending), timeout)

    def close(self, timeout: float) -> bool:
        """Send the remaining notifications, close the connections and stop the thread. Return ``False`` on timeout."""
        with self._changed:
            self._is_closing = True
            self._changed.notify_all()
            is_closed = self._changed.wait_for(lambda: not self._is_running, timeout)
            self._is_closing = False
            return is_closed

    def _run(self) -> None:
        gateways: dict[Database, Gateway] = {}
        should_exit = False
        while not should_exit:
            due = self._take_due()
            try:
                _send(due, gateways)
            except Exception as error:
                log_failure(error)
                _close(gateways)
                time.sleep(_PAUSE_AFTER_ERROR_SECONDS)
            if not due:
                _close(gateways)
            should_exit = self._finish(due)

    def _take_due(self) -> list[Notification]:
        """Wait for notifications that are due and return them. Return an empty list after the idle time."""
        with self._changed:
            idle_at = read_uptime() + find_idle_seconds()
            while True:
                now = read_uptime()
                idle_at = now if self._is_closing else idle_at
                due_at = {notification: self._due_at(notification) for notification in self._waiting}
                if due := [notification for notification, time_due in due_at.items() if time_due <= now]:
                    for notification in due:
                        del self._waiting[notification]
                        self._record_sent(notification, now)
                    self._is_sending = True
                    return due
                if not due_at and idle_at <= now:
                    self._is_sending = True
                    return []
                self._changed.wait(min(due_at.values(), default=idle_at) - now)

    def _finish(self, sent: list[Notification]) -> bool:
        """Mark ``sent`` as done. Return whether the thread should exit because it was idle and still is."""
        with self._changed:
            self._is_sending = False
            should_exit = not sent and not self._waiting
            if should_exit:
                self._is_running = False
                self._refilled_at.clear()
            self._changed.notify_all()
            return should_exit


def _spend(refilled_at: float, now: float, burst: int, seconds: float, count: int = 1) -> float:
    return min(max(refilled_at, now) + count * seconds, now + burst * seconds)


def notify_workers(alias: str, queue: str, connection: BaseDatabaseWrapper | None = None) -> None:
    """Notify a queue, on the caller's ``connection`` if that is worth a round trip. A failure is only logged."""
    try:
        notification = Notification(_identify(alias, connection), queue)
        is_scarce = _shares_connections and alias not in worker_connections
        is_prompt = connection is not None and _notifier.is_prompt()
        is_direct = connection is not None and (_notifier.is_quiet() or is_scarce or _notifier.may_send(notification))
        if connection is not None and is_direct and _notify_directly(connection, queue):
            _notifier.record(notification)
        else:
            _notifier.add(notification, is_prompt=is_prompt)
    except (ConnectionDoesNotExist, RuntimeError) as error:  # A thread can't always be started.
        log_failure(error, queue=queue)


def log_failure(error: Exception, **fields: Any) -> None:
    message = f"Could not notify workers. They will find the jobs by polling. Error: {error}"
    telemetry.debug("notify.failed", message.strip(), **fields)


def may_notify(gateway: CallerGateway, queue: str) -> bool:
    """Return whether the caller can notify a queue itself now. If it does, it must call ``record_notification()``."""
    notification = Notification(_identify(gateway.alias, gateway.connection), queue)
    return _notifier.may_send(notification) and get_settings().listen


def record_notification(gateway: CallerGateway, queue: str) -> None:
    """Count the caller's own notification against the rate limit."""
    _notifier.record(Notification(_identify(gateway.alias, gateway.connection), queue))


def record_job_id(alias: str, job_id: int) -> None:
    """Pass the last ID of each insert. The gap since the previous one shows how many jobs all processes have added."""
    _notifier.count_other_jobs(alias, job_id)


def share_connections() -> None:
    """From now on, let callers notify on their own connections at any rate, because connections are scarce."""
    global _shares_connections  # noqa: PLW0603
    _shares_connections = True


def _notify_directly(wrapper: BaseDatabaseWrapper, queue: str) -> bool:
    if wrapper.connection is None or wrapper.connection.pgconn.transaction_status != TransactionStatus.IDLE:
        return False
    try:
        _notify(Gateway(wrapper.connection), [queue])
    except psycopg.Error:
        return False
    finally:
        finish_interrupted_statement(wrapper)
    return True


def notify_on_commit(alias: str, queue: str, connection: BaseDatabaseWrapper | None = None) -> None:
    """Notify a queue when the caller's transaction commits, or immediately if there is none.

    Django can't detect the commit of a transaction that it doesn't manage, as after a raw BEGIN or with autocommit off.
    Workers find those jobs by polling.
    """
    connection = connection or connections[alias]
    if connection.in_atomic_block:
        hook = _CommitCallback(alias, queue)
        if not _is_registered(connection, hook):
            transaction.on_commit(hook, using=alias)
    elif connection.autocommit and connection.connection.pgconn.transaction_status == TransactionStatus.IDLE:
        notify_workers(alias, queue, connection)


def notify_each_on_commit(gateway: CallerGateway, payloads: Iterable[str]) -> None:
    """Call ``notify_on_commit()`` for each queue name or other payload, unless ``LISTEN`` is off."""
    if get_settings().listen:
        for payload in payloads:
            notify_on_commit(gateway.alias, payload, gateway.connection)


@dataclass(frozen=True)
class _CommitCallback:
    """An ``on_commit()`` callback that compares equal to others for the same queue."""

    alias: str
    queue: str

    def __call__(self) -> None:
        notify_workers(self.alias, self.queue, connections[self.alias])


def _is_registered(connection: BaseDatabaseWrapper, hook: _CommitCallback) -> bool:
    """Return whether the latest callback is the same and in the same savepoint, so that a loop adds only one."""
    hooks = commit_callbacks(connection)
    return bool(hooks) and hooks[-1][1] == hook and hooks[-1][0] == savepoint_ids(connection)


def is_notification_waiting(alias: str, queue: str) -> bool:
    """Return whether this process has a notification for a queue that it has not sent yet."""
    return _notifier.is_waiting(Notification(_identify(alias), queue))


def flush_notifications(timeout: float = _FLUSH_SECONDS) -> bool:
    """Wait until all notifications are sent. Return ``False`` on timeout."""
    return _notifier.flush(timeout)


def close_notifier(timeout: float) -> bool:
    """Send the remaining notifications and disconnect, so a database can be dropped. Return ``False`` on timeout."""
    return _notifier.close(timeout)


def find_idle_seconds() -> float:
    """Return how long a background thread keeps a connection that it isn't using."""
    # Django's test runner has no hook that runs before it drops the databases.
    return IDLE_SECONDS_IN_TESTS if are_tests_running() else IDLE_SECONDS


def _identify(alias: str, connection: BaseDatabaseWrapper | None = None) -> Database:
    database = (connection or connections[alias]).settings_dict
    return Database(alias, str(database.get("NAME", "")), str(database.get("HOST", "")), str(database.get("PORT", "")))


def _send(due: list[Notification], gateways: dict[Database, Gateway]) -> None:
    for database in {notification.database for notification in due}:
        queues = [notification.queue for notification in due if notification.database == database]
        if shared := worker_connections.get(database.alias):
            if own := gateways.pop(database, None):
                own.connection.close()
            with shared.borrow() as gateway:
                _notify(gateway, queues)
            continue
        if database in gateways:
            try:
                _notify(gateways[database], queues)
                continue
            except psycopg.Error:  # The connection may date from before a restart or a failover.
                gateways.pop(database).connection.close()
        if _identify(database.alias) != database:
            continue  # The alias now refers to another database.
        gateways[database] = open_stateless_gateway(database.alias, "announcer", statement_timeout="5s")
        _notify(gateways[database], queues)


def _notify(gateway: Gateway, queues: list[str]) -> None:
    send_notifications(gateway, CHANNEL, queues)
    read_results(gateway.connection)


def _close(gateways: dict[Database, Gateway]) -> None:
    for gateway in gateways.values():
        gateway.connection.close()
    gateways.clear()


def _reset_after_fork() -> None:
    """Replace the notifier in a forked child, which has no notifier thread and must not use its parent's sockets."""
    global _notifier  # noqa: PLW0603
    _notifier = Notifier()
    worker_connections.clear()


_notifier = Notifier()
_shares_connections = False
if hasattr(os, "register_at_fork"):  # Windows cannot fork.
    os.register_at_fork(after_in_child=_reset_after_fork)
atexit.register(flush_notifications)


def notify_breakers(alias: str) -> None:
    """Notify workers that a circuit breaker or a quarantine changed. They read the new state with a heartbeat."""
    if get_settings().listen:
        notify_workers(alias, BREAKERS_CHANGED)


def notify_breakers_on_commit(gateway: CallerGateway) -> None:
    """Like ``notify_breakers()``, but wait until the caller's transaction commits."""
    notify_each_on_commit(gateway, [BREAKERS_CHANGED])
