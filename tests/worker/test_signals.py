"""Test the job lifecycle signals: order, arguments, and isolation from faulty receivers."""

import asyncio
import threading
from collections import Counter
from dataclasses import replace

import pytest
from django.db import connection, transaction

from django_pgbroker import Cancel, Snooze, signals
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.reclaim import Reclaimer
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.signal_sender import SignalCall, SignalSender, flush_signals
from django_pgbroker.testing import run_jobs
from django_pgbroker.worker.handlers.events import asend_started
from tests.maintenance.waiting import wait_until
from tests.worker.claims import make_claim
from tests.worker.links import make_fake_context

NAMES = [name for name in vars(signals) if name.startswith("job_")]


class ReceivedSignals(list):
    """Records signals as (name, kwargs) pairs, in order."""

    @property
    def names(self):
        return [name for name, _ in self]

    def of(self, name):
        return [kwargs for each, kwargs in self if each == name]


@pytest.fixture
def received():
    received = ReceivedSignals()
    receivers = {}
    for name in NAMES:

        def receive(sender, signal, name=name, **kwargs):
            received.append((name, {"sender": sender, "state": state_of(kwargs["job_id"]), **kwargs}))

        receivers[name] = receive
        getattr(signals, name).connect(receive)
    yield received
    for name, receive in receivers.items():
        getattr(signals, name).disconnect(receive)


def state_of(job_id):
    """Return the job's state as seen from the current connection."""
    row = Job.objects.filter(pk=job_id).values_list("state").first()
    row = row or ArchivedJob.objects.filter(pk=job_id).values_list("state").first()
    return JobState(row[0]) if row else None


def test_signals_for_successful_job(declare, run_until_empty, received):
    @declare()
    def noop(ctx):
        return threading.get_ident()

    handle = noop.using(queue="mail", tenant="acme").enqueue()
    assert received.names == ["job_enqueued"]
    run_until_empty("mail")

    assert received.names == ["job_enqueued", "job_started", "job_succeeded"]
    common = {"sender": noop, "job_id": handle.id, "job_type": "tests.noop", "queue": "mail", "tenant": "acme"}
    enqueued, started, succeeded = (kwargs for _, kwargs in received)
    assert enqueued == {**common, "attempt": 0, "using": "default", "state": JobState.PENDING}
    assert started == {**common, "attempt": 1, "state": JobState.RUNNING}
    assert succeeded.pop("run_seconds") > 0
    assert succeeded == {
        **common, "attempt": 1, "outcome": Outcome.COMPLETED, "reason": None, "error": None,
        "state": JobState.COMPLETED,
    }  # fmt: skip


def test_signals_for_failed_retried_and_dead_job(declare, run_until_empty, received):
    @declare(max_attempts=2)
    def fail():
        raise ValueError("wrong")

    fail.enqueue()
    run_until_empty()

    # The next attempt may start before the signals for the previous one are sent.
    after = [name for name in received.names if name not in ("job_enqueued", "job_started")]
    assert after == ["job_failed", "job_retried", "job_failed", "job_dead"]
    assert [kwargs["attempt"] for kwargs in received.of("job_started")] == [1, 2]
    assert received.of("job_failed")[0]["error"].message == "wrong"
    assert received.of("job_retried")[0]["delay_seconds"] == 0
    assert received.of("job_dead")[0]["state"] is JobState.DEAD


def test_signals_for_cancel_and_snooze(declare, run_until_empty, received):
    @declare()
    def decide(ctx, how: str):
        if how == "cancel":
            raise Cancel("not wanted")
        if Counter(received.names)["job_started"] == 2:
            raise Snooze(1)

    decide.enqueue("cancel")
    run_until_empty()
    decide.enqueue("snooze")
    run_until_empty()

    assert received.names == [
        "job_enqueued", "job_started", "job_cancelled",
        "job_enqueued", "job_started", "job_started", "job_succeeded",
    ]  # fmt: skip
    assert received.of("job_cancelled")[0]["reason"] == "not wanted"


def test_cancelling_running_job_sends_job_cancelled_once(
    declare, start, received, gate, rows, *, tolerate_late_heartbeats
):
    @declare()
    def wait(ctx):
        gate.wait()
        ctx.raise_if_stopped()

    handle = wait.enqueue()
    worker = start(settings=quick_heartbeats())
    gate.wait_until_arrived()
    rows.run("update pgbroker.job set cancel_requested_at = now() where id = %s", handle.id)
    wait_until(lambda: worker.worker._state.stops._stops, "it is noticed")
    gate.open()
    wait_until(lambda: handle.status() is JobState.CANCELLED, "it ends")
    worker.drain()

    assert received.names[-1] == "job_cancelled"
    assert Counter(received.names)["job_cancelled"] == 1


@pytest.mark.parametrize("runner", ["worker", "run_jobs"])
@pytest.mark.parametrize("fails", [False, True])
def test_a_cancellation_that_the_worker_has_not_noticed_decides_the_signal(
    declare, run_until_empty, received, *, fails, runner
):
    hooks = []

    @declare(max_attempts=1, on_dead=hooks.append)
    def race(ctx):
        with connection.cursor() as cursor:  # Unlike cancel(), this notifies no worker.
            cursor.execute("update pgbroker.job set cancel_requested_at = now() where id = %s", [ctx.id])
        if fails:
            raise ValueError("late")

    handle = race.enqueue()
    run_until_empty() if runner == "worker" else run_jobs(raise_errors=False)

    assert (handle.status(), received.names[2:], hooks) == (JobState.CANCELLED, ["job_cancelled"], [])


def quick_heartbeats():
    return replace(get_settings(), heartbeat_seconds=0.5, lease_seconds=120.0)


def test_signals_for_async_handler(declare, run_until_empty, received):
    @declare()
    async def noop():
        """Do nothing."""

    noop.enqueue()
    run_until_empty()
    assert received.names == ["job_enqueued", "job_started", "job_succeeded"]


def test_job_started_awaits_async_receivers_on_event_loop():
    received = []

    async def receive(sender, **kwargs):
        received.append((sender, kwargs["job_id"], kwargs["tenant"]))

    async def fetch():
        """Do nothing."""

    signals.job_started.connect(receive)
    ctx = make_fake_context(make_claim(number=8))
    job_type = JobType("tests.fetch", fetch)
    asyncio.run(asend_started(job_type, lambda: ctx))
    assert received == [(job_type, 8, "acme")]


def test_job_enqueued_is_sent_in_callers_transaction(declare, broker_database, received):
    @declare()
    def noop():
        """Do nothing."""

    with transaction.atomic():
        handle = noop.enqueue()
        assert received.of("job_enqueued")[0]["state"] is JobState.PENDING
        transaction.set_rollback(True)
    assert state_of(handle.id) is None


def test_receiver_can_filter_by_job_type_sender(declare, run_until_empty):
    received = []

    @declare()
    def one():
        """Do nothing."""

    @declare()
    def other():
        """Do nothing."""

    def receive(job_id, **kwargs):
        received.append(job_id)

    signals.job_succeeded.connect(receive, sender=one)
    wanted = one.enqueue()
    other.enqueue()
    run_until_empty()
    assert received == [wanted.id]


def test_faulty_receivers_do_not_affect_jobs_or_other_receivers(declare, run_until_empty, received, caplog):
    @declare()
    def noop():
        """Do nothing."""

    def bad(signal, **kwargs):
        if signal is signals.job_succeeded:
            with connection.cursor() as cursor:
                cursor.execute("begin")
                cursor.execute("select 1")
        raise ValueError("a bad receiver")

    connected = [signals.job_enqueued, signals.job_started, signals.job_succeeded]
    for signal in connected:
        signal.connect(bad)
    try:
        handles = [noop.enqueue() for _ in range(3)]
        run_until_empty()
    finally:
        for signal in connected:
            signal.disconnect(bad)

    assert {handle.status() for handle in handles} == {JobState.COMPLETED}
    assert Counter(received.names)["job_succeeded"] == 3
    assert caplog.text.count("Error calling") == 9


def test_slow_receiver_does_not_block_jobs(declare, run_until_empty, start):
    release = threading.Event()
    received = []

    @declare()
    def noop():
        """Do nothing."""

    def slow(job_id, **kwargs):
        assert release.wait(60)
        received.append(job_id)

    signals.job_succeeded.connect(slow)
    handles = [noop.enqueue() for _ in range(50)]
    worker = start()
    wait_until(lambda: all(handle.status() is JobState.COMPLETED for handle in handles), "all are done")
    assert not received
    release.set()
    worker.drain()
    assert sorted(received) == [handle.id for handle in handles]


def test_signals_are_dropped_and_logged_once_when_buffer_is_full(caplog):
    release, received = threading.Event(), []

    def slow(number, **kwargs):
        assert release.wait(60)
        received.append(number)

    signals.job_dead.connect(slow)
    sender = SignalSender(max_waiting=3)
    sender.put([SignalCall(signals.job_dead, None, {"number": 0})])
    wait_until(lambda: not sender._waiting, "the first one is being sent")
    for number in range(1, 9):
        sender.put([SignalCall(signals.job_dead, None, {"number": number})])
    assert not sender.flush(0.01)
    release.set()
    assert sender.flush(60)
    assert received == [0, 1, 2, 3]
    assert caplog.text.count("signals.dropped") == 1


def test_signals_for_expired_lease(broker_database, gateway, rows, declare, received):
    @declare(max_attempts=1)
    def noop():
        """Do nothing."""

    handle = noop.enqueue()
    rows.run(
        "update pgbroker.job set state = 1, attempt = 1, lease_token = 5, leased_at = now() - interval '1 h',"
        " started_at = now() - interval '1 h', lease_expires_at = now() - interval '1 h', worker_id = 77"
        " where id = %s",
        handle.id,
    )
    tick_result = Reclaimer().tick(gateway, 10)
    assert received.names == ["job_enqueued"]
    for report in tick_result.reports:
        report()
    assert flush_signals(60)

    assert received.names == ["job_enqueued", "job_lost", "job_dead"]
    lost, dead = received.of("job_lost")[0], received.of("job_dead")[0]
    assert (lost["sender"], lost["job_id"], lost["worker_id"]) == (noop, handle.id, 77)
    assert (lost["next_state"], dead["state"], dead["outcome"]) == (JobState.DEAD, JobState.DEAD, Outcome.LOST)
