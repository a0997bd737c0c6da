"""Test the notifier, which sends coalesced NOTIFY messages from a background thread after commit."""

import os
import subprocess
import sys
import time
from contextlib import nullcontext, suppress
from types import SimpleNamespace

import freezegun
import pytest
from django.db import connection, transaction

from django_pgbroker import chain, enqueue, job, pause_queue, resume_queue
from django_pgbroker.runtime.db import notifier
from django_pgbroker.runtime.db.connections import open_connection
from django_pgbroker.runtime.db.listener import CHANNEL
from django_pgbroker.runtime.db.notifier import (
    BURST,
    IDLE_SECONDS_IN_TESTS,
    WINDOW_SECONDS,
    close_notifier,
    flush_notifications,
    notify_on_commit,
    notify_workers,
)
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.store.gateway import Gateway
from tests.maintenance.waiting import wait_until


@job("tests.announcer.work")
def work() -> None: ...


ANNOUNCERS = "from pg_stat_activity where application_name = 'pgbroker announcer' and datname = current_database()"


class Rollback(Exception):
    """Raised to roll back an atomic block."""


class WakeListener:
    """Listens for wake-up notifications, as a worker does."""

    def __init__(self, own):
        self.own = own
        own.execute(f"listen {CHANNEL}")

    def receive(self, seconds=30.0):
        """Return the queue name of the next notification, or None on timeout."""
        return next((notify.payload for notify in self.own.notifies(timeout=seconds, stop_after=1)), None)

    def receive_all(self):
        """Flush this process's pending notifications and return all queue names received so far."""
        assert flush_notifications(60)
        # psycopg 3.2.2 drops notifications that arrive while the listening connection runs a statement.
        with open_connection("default", "end marker") as other:
            other.execute("select pg_notify(%s, 'end')", [CHANNEL])
        received = []
        for notify in self.own.notifies(timeout=60):
            if notify.payload == "end":
                return received
            received.append(notify.payload)
        raise AssertionError(f"the end marker didn't arrive, only {received}")


@pytest.fixture
def listener(broker_database, monkeypatch):
    # An earlier test may have left notifications for a removed alias, which would fail the whole batch.
    assert close_notifier(60)
    monkeypatch.setattr(notifier._notifier, "_refilled_at", {})
    monkeypatch.setattr(notifier._notifier, "_quiet_at", 0.0)
    monkeypatch.setattr(notifier._notifier, "_prompt_at", 0.0)
    monkeypatch.setattr(notifier._notifier, "_job_ids", {})
    connection.ensure_connection()
    with open_connection("default", "test listener") as own:
        yield WakeListener(own)


def test_enqueue_in_autocommit_notifies_queue(listener):
    work.using(queue="critical").enqueue()

    assert listener.receive() == "critical"


def test_notification_is_sent_only_after_commit(listener):
    with transaction.atomic():
        work.enqueue()
        assert listener.receive_all() == []

    assert listener.receive() == "default"


def test_shared_connections_notify_without_a_second_connection(listener, monkeypatch):
    monkeypatch.setattr(notifier, "_shares_connections", True)
    monkeypatch.setattr(notifier, "open_stateless_gateway", None)
    with transaction.atomic():
        work.enqueue()
        assert listener.receive_all() == []
    work.using(queue="critical").enqueue()

    assert listener.receive_all() == ["default", "critical"]


def test_rollback_sends_no_notification(listener):
    with suppress(Rollback), transaction.atomic():
        work.enqueue()
        raise Rollback

    assert listener.receive_all() == []


def test_savepoint_rollback_sends_no_notification(listener):
    with transaction.atomic(), suppress(Rollback), transaction.atomic():
        work.enqueue()
        raise Rollback

    assert listener.receive_all() == []


@pytest.mark.parametrize("block", [transaction.atomic, nullcontext])
@pytest.mark.parametrize("call", [work.enqueue, lambda: work.enqueue_many([{}, {}])], ids=["one", "many"])
def test_a_burst_needs_no_second_connection(listener, monkeypatch, block, call):
    monkeypatch.setattr(notifier, "open_stateless_gateway", None)
    for _ in range(20):
        with block():
            call()

    assert listener.receive_all() == ["default"] * 20


def test_an_interruption_of_the_notification_reaches_the_caller(listener, monkeypatch):
    def interrupt(_connection):
        raise Rollback

    monkeypatch.setattr(notifier, "read_results", interrupt)
    with pytest.raises(Rollback), transaction.atomic():
        handle = work.enqueue()

    assert handle.status().label == "pending"


@pytest.mark.parametrize("tenancy", [False, True])
@pytest.mark.parametrize(
    "call",
    [
        work.enqueue,
        work.using(tags=["a"]).enqueue,
        work.using(idempotency_key="a").enqueue,
        chain([work.s()] * 3).enqueue,
    ],
    ids=["plain", "tag", "key", "chain"],
)
def test_without_a_transaction_the_insert_notifies(listener, monkeypatch, settings, call, tenancy):
    settings.PGBROKER = {"TENANCY": tenancy}
    declare_names("default")
    monkeypatch.setattr(notifier, "open_stateless_gateway", None)

    call()

    assert listener.receive_all() == ["default"]


def test_a_duplicate_sends_no_notification(listener):
    work.using(idempotency_key="a").enqueue()
    listener.receive_all()

    assert work.using(idempotency_key="a").enqueue().is_duplicate
    assert listener.receive_all() == []


@pytest.mark.parametrize("tags", [None, ["a"]])
def test_the_first_job_of_a_new_queue_notifies_once(listener, tags):
    work.using(queue="brand-new", tags=tags).enqueue()

    assert listener.receive_all() == ["brand-new"]


def test_a_chain_notifies_each_of_its_queues(listener):
    chain([work.using(queue=queue).s() for queue in "aba"]).enqueue()

    assert sorted(listener.receive_all()) == ["a", "b"]


def test_only_one_insert_at_a_time_notifies(listener):
    with open_connection("default", "other producer") as other, other.transaction(force_rollback=True):
        other.execute("select pg_current_xact_id()")
        assert Gateway(other).fetch("try_notify", {"channel": CHANNEL, "queue": "other"})
        work.enqueue()
        [received] = listener.own.notifies(timeout=60, stop_after=1)

    assert received.payload == "default"


def test_inserts_share_the_rate_limit_and_a_quiet_queue_does_not_wait(listener, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(notifier, "WINDOW_SECONDS", 1 / 32)
        patch.setattr(notifier, "read_uptime", lambda: 1.0)
        patch.setattr(notifier, "DIRECT_BURST", 0)
        for _ in range(BURST + 5):
            work.enqueue()
        assert notifier.is_notification_waiting("default", "default")
        work.using(queue="quiet").enqueue()

    assert listener.receive_all() == [*["default"] * BURST, "quiet", "default"]


@pytest.mark.parametrize("cause", ["own calls", "jobs of others"])
def test_a_frequent_caller_only_waits_for_the_window_at_a_high_rate(listener, monkeypatch, cause):
    """The clock stands still between calls, so a notification that waits for its window would never arrive."""
    clock = SimpleNamespace(now=1.0)
    is_own = []
    with monkeypatch.context() as patch:
        patch.setattr(notifier, "read_uptime", lambda: clock.now)
        for _ in range(200):
            clock.now += 0.01
            notify_on_commit("default", "default")
            [received] = listener.own.notifies(timeout=30, stop_after=1)
            is_own.append(received.pid == connection.connection.info.backend_pid)
        if cause == "own calls":
            for _ in range(2 * notifier.DIRECT_BURST):
                notifier._notifier.is_prompt()
        else:
            work.enqueue()
            assert flush_notifications(30)
            listener.own.execute("select pgbroker.enqueue('tests.announcer.work') from generate_series(1, 200)")
        work.enqueue()
        assert not flush_notifications(0.05)

    assert all(is_own[:100])
    assert not any(is_own[-40:])


def test_notifications_after_a_burst_are_coalesced(listener, monkeypatch):
    # These fractions add up without rounding, and the time is past that of any earlier notification.
    now = (notifier.read_uptime() * 4 // 1 + 2) / 4
    with monkeypatch.context() as patch:
        patch.setattr("django_pgbroker.runtime.db.notifier.WINDOW_SECONDS", 1 / 32)
        patch.setattr(notifier, "read_uptime", lambda: now)
        for _ in range(BURST):
            notify_workers("default", "default")
            assert listener.receive() == "default"
        for _ in range(500):
            notify_workers("default", "default")
        assert listener.receive(2 * WINDOW_SECONDS) is None

    assert listener.receive_all() == ["default"]


def test_a_test_that_moved_the_time_does_not_hold_back_later_notifications(listener):
    with freezegun.freeze_time("2090-01-01"):
        for _ in range(2 * notifier.DIRECT_BURST):
            work.enqueue()
    assert listener.receive_all()

    work.enqueue()

    assert listener.receive_all() == ["default"]


def test_each_queue_gets_its_own_notification(listener):
    for queue in ("a", "b", "a", "c"):
        notify_workers("default", queue)

    assert set(listener.receive_all()) == {"a", "b", "c"}


def test_manual_transaction_sends_no_notification(listener):
    connection.set_autocommit(False)
    try:
        work.enqueue()
        connection.commit()
    finally:
        connection.set_autocommit(True)

    assert listener.receive_all() == []


def test_raw_begin_sends_no_notification(listener):
    with connection.cursor() as cursor:
        cursor.execute("begin")
        work.enqueue()
        cursor.execute("commit")

    assert listener.receive_all() == []


def test_listen_false_disables_notifications(listener, settings):
    settings.PGBROKER = {"LISTEN": False}

    work.enqueue()

    assert listener.receive_all() == []


def test_resuming_queue_sends_notification(listener):
    work.enqueue()
    pause_queue("default", actor="ada")
    listener.receive_all()

    resume_queue("default", actor="ada")

    assert listener.receive() == "default"


def test_idle_connection_is_closed_in_tests(listener):
    notify_workers("default", "default")
    assert listener.receive() == "default"

    wait_until(lambda: listener.own.execute(f"select count(*) {ANNOUNCERS}").fetchone() == (0,), "it is closed")


def test_idle_connection_stays_open_outside_tests(listener, monkeypatch):
    monkeypatch.delattr("django.test.utils._TestState.saved_data")
    notify_workers("default", "default")
    assert listener.receive() == "default"
    [first] = listener.own.execute(f"select pid {ANNOUNCERS}").fetchall()
    time.sleep(2 * IDLE_SECONDS_IN_TESTS)  # long enough for an idle timeout to have closed the connection

    notify_workers("default", "default")
    assert listener.receive() == "default"
    assert listener.own.execute(f"select pid {ANNOUNCERS}").fetchall() == [first]

    assert close_notifier(60)
    # The backend exits shortly after its connection closes.
    wait_until(lambda: listener.own.execute(f"select count(*) {ANNOUNCERS}").fetchone() == (0,), "it is closed")


def test_notifier_restarts_after_close(listener):
    for _ in range(2):
        notify_workers("default", "default")
        assert listener.receive() == "default"
        assert close_notifier(60)


def test_notification_is_delivered_after_connection_is_killed(listener):
    notify_workers("default", "first")
    assert listener.receive() == "first"
    assert flush_notifications(60)
    listener.own.execute(
        "select pg_terminate_backend(pid, 60000) from pg_stat_activity where application_name = 'pgbroker announcer'"
    )

    notify_workers("default", "second")

    assert listener.receive() == "second"


def test_unknown_alias_does_not_affect_caller(listener):
    notify_workers("no such alias", "default")
    work.enqueue()

    assert listener.receive() == "default"


def test_failing_robust_on_commit_hook_does_not_prevent_notification(listener):
    def fail():
        raise RuntimeError("a hook")

    with transaction.atomic():
        transaction.on_commit(fail, robust=True)
        notify_on_commit("default", "default")

    assert listener.receive() == "default"


@pytest.mark.filterwarnings("ignore:.*fork.. may lead to deadlocks:DeprecationWarning")
def test_forked_child_notifies_without_breaking_parent_connection(listener):
    notify_workers("default", "parent")
    assert listener.receive() == "parent"

    child = os.fork()
    if child == 0:
        try:
            notify_workers("default", "child")
            os._exit(0 if flush_notifications(60) else 1)
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0
    assert listener.receive() == "child"
    notify_workers("default", "parent")
    assert listener.receive() == "parent"


SHORT_PROCESS = """
import django
django.setup()
from django.db import connections
from django_pgbroker.runtime.db.notifier import notify_workers
import os
connections["default"].settings_dict.update(NAME=os.environ["TEST_NAME"])
notify_workers("default", "short")
"""


def test_notification_is_sent_before_process_exits(listener):
    settings = connection.settings_dict
    environment = {**os.environ, "DJANGO_SETTINGS_MODULE": "example_project.settings", "TEST_NAME": settings["NAME"]}

    subprocess.run([sys.executable, "-c", SHORT_PROCESS], env=environment, check=True, timeout=60)

    assert listener.receive() == "short"


def test_enqueue_by_name_sends_notification(listener):
    enqueue("tests.announcer.work", queue="named")

    assert listener.receive() == "named"
