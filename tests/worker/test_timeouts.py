"""Test job timeouts, deadlines and heartbeat timeouts."""

import time
from datetime import timedelta

import pytest

from django_pgbroker import JobState, StopKind
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Execution
from django_pgbroker.runtime.clocks import DatabaseClock
from tests.maintenance.waiting import wait_until
from tests.messages import mentions, numbers_in
from tests.worker.timing import LONG_GRACE_SECONDS

pytestmark = [pytest.mark.slow, pytest.mark.oldest]


@pytest.fixture(autouse=True)
def long_grace(settings):
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1, "DRAIN_SECONDS": 10, "STOP_GRACE_SECONDS": LONG_GRACE_SECONDS}


def outcomes(handle):
    found = Execution.objects.filter(job_id=handle.id).order_by("lease_token")
    return [Outcome(execution.outcome) for execution in found]


def test_timed_out_job_is_retried_then_dead_with_reason(declare, run_until_empty, prompt_interrupts):
    attempts = []

    @declare(timeout=1, max_attempts=2)
    def slow(ctx):
        attempts.append(ctx.attempt)
        while True:
            time.sleep(0.01)

    handle = slow.enqueue()
    run_until_empty()
    assert attempts == [1, 2]
    assert handle.status() is JobState.DEAD
    assert outcomes(handle) == [Outcome.TIMED_OUT] * 2
    assert set(numbers_in(ArchivedJob.objects.get().reason)) == {1}


def test_context_exposes_deadline_and_timed_out_stop(declare, run_until_empty):
    seen = []

    @declare(timeout=1, max_attempts=1)
    def slow(ctx):
        deadline = ctx.deadline
        wait_until(ctx.should_stop, "the handler is asked to stop")
        seen.append((deadline, ctx._link.find_stop(ctx.lease_token).kind))
        ctx.raise_if_stopped()

    handle = slow.enqueue()
    run_until_empty()
    [(deadline, kind)] = seen
    assert kind is StopKind.TIMED_OUT
    assert abs(deadline - Execution.objects.get().finished_at) < timedelta(minutes=1)
    assert outcomes(handle) == [Outcome.TIMED_OUT]


def test_handler_returning_within_grace_period_completes(declare, run_until_empty):
    @declare(timeout=1, max_attempts=1)
    def late(ctx):
        wait_until(ctx.should_stop, "the handler is asked to stop")
        return "just in time"

    handle = late.enqueue()
    run_until_empty()
    assert (handle.status(), handle.result()) == (JobState.COMPLETED, "just in time")


def test_exception_after_timeout_is_recorded_as_timed_out(declare, run_until_empty):
    @declare(timeout=1, max_attempts=1)
    def failing(ctx):
        wait_until(ctx.should_stop, "the handler is asked to stop")
        raise ValueError("broken by the stop")

    handle = failing.enqueue()
    run_until_empty()
    assert outcomes(handle) == [Outcome.TIMED_OUT]
    assert ArchivedJob.objects.get().error_message == "broken by the stop"


def test_deadline_stops_running_job(declare, start, gate, monkeypatch):
    @declare(max_attempts=1)
    def slow(ctx):
        gate.wait()
        wait_until(ctx.should_stop, "the handler is asked to stop")
        ctx.raise_if_stopped()

    handle = slow.using(deadline=3600).enqueue()
    start()
    gate.wait_until_arrived()
    seconds_until = DatabaseClock.seconds_until

    def an_hour_later(clock, deadline):
        left = seconds_until(clock, deadline)
        return None if left is None else left - 3600

    monkeypatch.setattr(DatabaseClock, "seconds_until", an_hour_later)
    gate.open()
    wait_until(lambda: handle.status().is_finished, "it is ended")
    assert outcomes(handle) == [Outcome.TIMED_OUT]
    assert mentions(ArchivedJob.objects.get(pk=handle.id).reason, "deadline")


def test_waiting_for_slot_does_not_count_towards_timeout(declare, start, gate):
    @declare(timeout=1, max_attempts=1)
    def quick():
        return 1

    @declare()
    def gated():
        gate.wait()

    gated.enqueue()
    start(concurrency=1)
    gate.wait_until_arrived()
    handle = quick.enqueue()
    time.sleep(1.5)  # longer than the timeout; a stall only makes the test stricter
    gate.open()
    wait_until(lambda: handle.status() is JobState.COMPLETED, "it runs")


def test_heartbeat_timeout_is_recorded_as_timed_out_attempt(
    declare, run_until_empty, settings, tolerate_late_heartbeats
):
    settings.PGBROKER = {**settings.PGBROKER, "HEARTBEAT_SECONDS": 0.5, "LEASE_SECONDS": 120}

    @declare(heartbeat_timeout=1, max_attempts=1)
    def stalls(ctx):
        wait_until(ctx.should_stop, "the handler is asked to stop")
        ctx.raise_if_stopped()

    handle = stalls.enqueue()
    run_until_empty()
    assert handle.status() is JobState.DEAD
    assert outcomes(handle) == [Outcome.TIMED_OUT]
    assert mentions(ArchivedJob.objects.get().reason, "heartbeat")
