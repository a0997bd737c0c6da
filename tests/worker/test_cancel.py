"""Test cancelling running jobs, with cooperative and uncooperative handlers (B094)."""

import hashlib
import threading
import time
from functools import partial
from types import SimpleNamespace

import pytest
from django.db import connection, transaction

from django_pgbroker import CancelResult, JobFinished, JobState, JobStopped, Snooze, StopKind, cancel_job
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.live_workers import find_abandoned_handlers
from django_pgbroker.worker.control import Controller
from django_pgbroker.worker.handlers import interruption
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning, mentions
from tests.worker.timing import LONG_GRACE_SECONDS


@pytest.fixture(autouse=True)
def long_grace(settings):
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1, "DRAIN_SECONDS": 10, "STOP_GRACE_SECONDS": LONG_GRACE_SECONDS}


def wait_for_outcome(handle):
    """Wait for the job to finish, then return its state and the outcome of its last execution."""
    wait_until(lambda: ArchivedJob.objects.filter(pk=handle.id).exists(), "the job has ended")
    archived = ArchivedJob.objects.get(pk=handle.id)
    return JobState(archived.state), Outcome(Execution.objects.filter(job_id=handle.id).latest("lease_token").outcome)


CANCELLED = (JobState.CANCELLED, Outcome.CANCELLED)


def test_cooperative_handler_is_cancelled_with_actor_and_reason(declare, start, gate):
    asked = []

    @declare()
    def patient(ctx):
        gate.wait()
        wait_until(ctx.should_stop, "the handler is asked to stop")
        asked.append(ctx.id)
        ctx.raise_if_stopped()

    handle = patient.enqueue()
    start()
    gate.wait_until_arrived()
    gate.open()
    assert handle.cancel(actor="ada", reason="wrong customer") is CancelResult.REQUESTED
    assert wait_for_outcome(handle) == CANCELLED
    assert asked == [handle.id]
    assert mentions(ArchivedJob.objects.get().reason, "ada", "wrong customer")


def test_cancel_reaches_handler_before_next_heartbeat(declare, start, gate, settings, rows):
    settings.PGBROKER = {**settings.PGBROKER, "LEASE_SECONDS": 600, "HEARTBEAT_SECONDS": 300}
    stopped = threading.Event()

    @declare()
    def patient(ctx):
        gate.wait()
        wait_until(ctx.should_stop, "the handler is asked to stop")
        stopped.set()

    handle = patient.enqueue()
    worker = start().worker
    gate.wait_until_arrived()
    wait_until(lambda: worker.session.connections.listener._channels, "it listens")
    gate.open()
    handle.cancel(actor="ada")
    wait_until(stopped.is_set, "the handler is notified before the next heartbeat")


def loop_in_python():
    while True:
        pass


def loop_over_sleeps():
    while True:
        time.sleep(0.01)


def wait_in_sql():
    with connection.cursor() as cursor:
        cursor.execute("select pg_sleep(60)")


def wait_in_sql_and_swallow():
    while True:
        try:
            with connection.cursor() as cursor:
                cursor.execute("select pg_sleep(60)")
        except Exception:
            connection.close()


def write_and_wait_in_a_transaction():
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("create table pgbroker_never_committed ()")
        cursor.execute("select pg_sleep(60)")


def test_late_query_cancel_does_not_affect_next_job(declare, start, *, gate, other_gateway, rows, monkeypatch):
    is_time, late = threading.Event(), []

    class LateThread(threading.Thread):
        def run(self):
            late.append(self)
            is_time.wait(60)
            super().run()

    monkeypatch.setattr(interruption, "threading", SimpleNamespace(**vars(threading) | {"Thread": LateThread}))

    @declare()
    def patient(ctx):
        gate.wait()
        wait_until(ctx.should_stop, "the handler is asked to stop")

    @declare(max_attempts=1)
    def wait_for_a_lock():
        with connection.cursor() as cursor:
            cursor.execute("select pg_advisory_xact_lock(63)")

    other_gateway.connection.execute("select pg_advisory_lock(63)")
    first, following = patient.enqueue(), wait_for_a_lock.enqueue()
    start(concurrency=1)
    gate.wait_until_arrived()
    cancel_job(first.id, actor="ada")
    wait_until(lambda: late, "the request is made")
    gate.open()
    waiting = "select count(*) from pg_locks where locktype = 'advisory' and objid = 63 and not granted"
    wait_until(lambda: rows.one(waiting), "the next job waits in its statement")
    is_time.set()
    for thread in late:
        thread.join(60)

    other_gateway.connection.execute("select pg_advisory_unlock(63)")
    assert wait_for_outcome(following) == (JobState.COMPLETED, Outcome.COMPLETED)


LOOPS = [loop_in_python, loop_over_sleeps, wait_in_sql, wait_in_sql_and_swallow, write_and_wait_in_a_transaction]


@pytest.mark.parametrize("loop", LOOPS, ids=lambda loop: loop.__name__)
def test_uncooperative_handler_is_interrupted_and_slot_is_reusable(
    declare, start, gate, loop, rows, *, prompt_interrupts
):
    @declare()
    def stubborn():
        gate.wait()
        loop()

    @declare()
    def next_one():
        with connection.cursor() as cursor:
            cursor.execute("select 42")
            return cursor.fetchone()[0]

    handle = stubborn.enqueue()
    worker = start(concurrency=1).worker
    gate.wait_until_arrived()
    gate.open()
    wait_until(worker._pools.running_ids, "it runs")
    handle.cancel(actor="ada")
    assert wait_for_outcome(handle) == CANCELLED
    following = next_one.enqueue()
    wait_until(lambda: following.status() is JobState.COMPLETED, "the slot runs the next job")
    assert following.result() == 42
    assert worker._pools.hung_count == 0
    assert rows.one("select count(*) from pg_class where relname = 'pgbroker_never_committed'") == 0


def test_handler_blocked_in_c_is_abandoned_and_its_late_result_ignored(declare, start, caplog, settings):
    begun, may_end = threading.Event(), threading.Event()
    settings.PGBROKER = {**settings.PGBROKER, "STOP_GRACE_SECONDS": 0.6}

    @declare()
    def deaf():
        begun.set()
        may_end.wait(60)  # blocks in C, where no exception can be injected
        hashlib.pbkdf2_hmac("sha256", b"word", b"salt", 1)
        return "too late"

    @declare()
    def next_one():
        return 1

    handle = deaf.enqueue()
    worker = start(concurrency=1, max_hung=2).worker
    assert begun.wait(60)
    handle.cancel(actor="ada")
    assert wait_for_outcome(handle) == CANCELLED
    following = next_one.enqueue()
    wait_until(lambda: following.status() is JobState.COMPLETED, "the slot was replaced")
    assert worker._pools.hung_count == 1
    assert "handler.abandoned" in [getattr(record, "event", "") for record in caplog.records]
    still_running = partial(find_abandoned_handlers, open_caller_gateway("default"), [handle.id, following.id])
    wait_until(still_running, "the worker has reported the handler")
    assert [(each.job_id, each.worker_id) for each in still_running()] == [(handle.id, worker.session.worker_id)]
    may_end.set()
    wait_until(lambda: worker._pools.hung_count == 0 and not still_running(), "its thread has ended")
    assert wait_for_outcome(handle) == CANCELLED
    assert Execution.objects.filter(job_id=handle.id).count() == 1


@pytest.mark.parametrize("handler_outcome", ["succeeds", "fails", "snoozes"])
def test_cancelled_job_is_not_retried_whatever_the_handler_outcome(declare, start, gate, handler_outcome, monkeypatch):
    """The execution records the handler's outcome, while the job ends up cancelled."""
    # The handler finishes before any heartbeat reports the cancellation.
    monkeypatch.setattr(Controller, "mark_cancelled", lambda *_: None)

    @declare(max_attempts=5)
    def decided():
        gate.wait()
        match handler_outcome:
            case "succeeds":
                return "done"
            case "fails":
                raise ValueError("broken")

        raise Snooze(60)

    handle = decided.enqueue()
    start()
    gate.wait_until_arrived()
    handle.cancel(actor="ada")
    gate.open()
    expected = {"succeeds": Outcome.COMPLETED, "fails": Outcome.FAILED, "snoozes": Outcome.SNOOZED}[handler_outcome]
    assert wait_for_outcome(handle) == (JobState.CANCELLED, expected)
    assert not Job.objects.exists()
    with pytest.raises(JobFinished, match=mentioning("cancelled")):
        cancel_job(handle.id, actor="ada")


def test_draining_worker_does_not_requeue_cancelled_job(declare, start, gate):
    @declare()
    def slow(ctx):
        gate.wait()

    handle = slow.enqueue()
    worker = start()
    gate.wait_until_arrived()
    worker.worker.stopping.request_drain()
    handle.cancel(actor="ada")
    gate.open()
    worker.join()
    assert wait_for_outcome(handle)[0] is JobState.CANCELLED


def test_job_stopped_exception_has_cancelled_kind(declare, start, gate):
    kinds = []

    @declare()
    def curious(ctx):
        gate.wait()
        wait_until(ctx.should_stop, "the handler is asked to stop")
        try:
            ctx.raise_if_stopped()
        except JobStopped as stopped:
            kinds.append(stopped.kind)
            raise

    handle = curious.enqueue()
    start()
    gate.wait_until_arrived()
    gate.open()
    handle.cancel(actor="ada")
    wait_for_outcome(handle)
    assert kinds == [StopKind.CANCELLED]


def test_exception_after_cancel_is_logged_as_cancelled_not_failed(declare, start, gate, settings, caplog):
    settings.PGBROKER = {**settings.PGBROKER, "STOP_GRACE_SECONDS": 60}
    caplog.set_level("INFO", "django_pgbroker")

    @declare()
    def cut_off(ctx):
        gate.wait()
        wait_until(ctx.should_stop, "the handler is asked to stop")
        raise ConnectionError("as a statement that was ended")

    handle = cut_off.enqueue()
    worker = start()
    gate.wait_until_arrived()
    handle.cancel(actor="ada")
    gate.open()
    assert wait_for_outcome(handle) == CANCELLED
    worker.drain()
    assert "job.failed" not in caplog.text
    [record] = [each for each in caplog.records if getattr(each, "event", "") == "job.cancelled"]
    assert "ConnectionError" in record.getMessage()
