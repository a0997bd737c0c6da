"""Test retries from the first failure to completion or dead letter, including the execution history."""

from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgbroker import Cancel, Constant, JobFailed, Retry, Snooze, redrive_jobs
from django_pgbroker.domain.errors import ResultNotStored
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning, mentions


def history(handle):
    return [
        (execution.attempt, Outcome(execution.outcome))
        for execution in Execution.objects.filter(job_id=handle.id).order_by("lease_token")
    ]


def test_always_failing_job_becomes_dead_letter_with_full_history(declare, run_until_empty):
    @declare(max_attempts=3)
    def fail(order):
        raise ValueError(f"no such order {order}")

    handle = fail.enqueue(order=7)
    run_until_empty()

    assert handle.status() is JobState.DEAD
    dead = ArchivedJob.objects.get(pk=handle.id)
    assert (dead.attempt, dead.max_attempts) == (3, 3)
    assert dead.reason
    assert (dead.error_class, dead.error_message) == ("builtins.ValueError", "no such order 7")
    assert dead.arguments == {"order": 7}
    assert history(handle) == [(1, Outcome.FAILED), (2, Outcome.FAILED), (3, Outcome.FAILED)]
    last = Execution.objects.filter(job_id=handle.id).latest("lease_token")
    assert last.traceback.startswith("Traceback (most recent call last):")
    assert 'raise ValueError(f"no such order {order}")' in last.traceback
    assert last.fingerprint == dead.fingerprint
    with pytest.raises(JobFailed, match=mentioning("dead", "no such order 7")):
        handle.result()
    assert not Job.objects.exists()


def test_job_succeeding_on_second_attempt_completes_with_result(declare, run_until_empty):
    attempts = []

    @declare()
    def flaky():
        attempts.append(1)
        if len(attempts) < 2:
            raise ConnectionError("try again")
        return {"done": True}

    handle = flaky.enqueue()
    run_until_empty()

    assert handle.result() == {"done": True}
    assert history(handle) == [(1, Outcome.FAILED), (2, Outcome.COMPLETED)]


def test_failed_job_is_delayed_by_retry_policy(declare, start):
    @declare(retry=Constant(600, jitter=0))
    def fail():
        raise ValueError("later")

    handle = fail.enqueue()
    start()
    wait_until(lambda: handle.status() is JobState.SCHEDULED, "it waits")
    job = Job.objects.get(pk=handle.id)
    wait = job.available_at - timezone.now()
    assert timedelta(seconds=570) < wait <= timedelta(seconds=601)
    assert (job.attempt, job.lease_token, job.worker_id) == (1, None, None)


def test_retry_runs_when_due_without_waiting_for_poll(declare, start, settings):
    settings.PGBROKER = {"POLL_MIN_SECONDS": 60, "POLL_MAX_SECONDS": 60}
    attempts = []

    @declare(retry=Constant(0.3))
    def flaky():
        attempts.append(1)
        if len(attempts) < 3:
            raise ValueError("again")

    handle = flaky.enqueue()
    start()
    wait_until(lambda: handle.status() is JobState.COMPLETED, "two waits of 0.3 s are over", seconds=30)


def test_snooze_is_recorded_but_does_not_use_an_attempt(declare, run_until_empty):
    runs = []

    @declare(max_attempts=1)
    def patient():
        runs.append(1)
        if len(runs) < 3:
            raise Snooze(1, "not yet")

    handle = patient.enqueue()
    run_until_empty()
    assert handle.status() is JobState.COMPLETED
    assert ArchivedJob.objects.get(pk=handle.id).attempt == 1
    assert history(handle) == [(1, Outcome.SNOOZED)] * 2 + [(1, Outcome.COMPLETED)]


def test_cancel_exception_cancels_job_with_reason(declare, run_until_empty):
    @declare()
    def withdraw():
        raise Cancel("order withdrawn")

    handle = withdraw.enqueue()
    run_until_empty()
    cancelled = ArchivedJob.objects.get(pk=handle.id)
    assert (cancelled.state, cancelled.reason, cancelled.error_class) == (JobState.CANCELLED, "order withdrawn", None)
    assert history(handle) == [(1, Outcome.CANCELLED)]


def test_retry_exception_uses_attempts_until_job_is_dead(declare, run_until_empty):
    @declare(max_attempts=2)
    def limited():
        raise Retry(0, "rate limit")

    handle = limited.enqueue()
    run_until_empty()
    dead = ArchivedJob.objects.get(pk=handle.id)
    assert (dead.state, dead.attempt, dead.reason) == (JobState.DEAD, 2, "rate limit")


class Unprintable(Exception):
    def __str__(self):
        raise RuntimeError("no text")


def exit_quietly():
    raise SystemExit(0)


def exhaust_memory():
    raise MemoryError


def nul_in_text():
    raise ValueError("a \x00 b")


def surrogate_in_text():
    raise ValueError("a \ud800 b")


def no_text():
    raise Unprintable


def endless_text():
    raise ValueError("x" * 1_000_000)


def test_unusual_exceptions_are_stored_and_worker_survives(declare, run_until_empty):
    handlers = [exit_quietly, exhaust_memory, nul_in_text, surrogate_in_text, no_text, endless_text]
    handles = {handler.__name__: declare(max_attempts=1)(handler).enqueue() for handler in handlers}
    good = [declare(f"tests.good{number}")(lambda: "done").enqueue() for number in range(4)]

    assert run_until_empty(concurrency=2) == 0

    dead = {name: ArchivedJob.objects.get(pk=handle.id) for name, handle in handles.items()}
    assert {job.state for job in dead.values()} == {JobState.DEAD}
    assert dead["exit_quietly"].error_class == "builtins.SystemExit"
    assert dead["nul_in_text"].error_message == r"a \x00 b"
    assert dead["surrogate_in_text"].error_message == r"a \ud800 b"
    assert len(dead["endless_text"].error_message) == 2000
    assert [handle.result() for handle in good] == ["done"] * 4


def test_unstorable_result_completes_job_and_raises_on_read(declare, run_until_empty):
    handle = declare("tests.odd")(lambda: {object()}).enqueue()
    run_until_empty()
    done = ArchivedJob.objects.get(pk=handle.id)
    assert (done.state, done.result) == (JobState.COMPLETED, None)
    with pytest.raises(ResultNotStored):
        handle.result()


def test_changed_signature_fails_job_with_type_error(declare, run_until_empty):
    renamed = declare("tests.renamed", max_attempts=1)(lambda order: None)
    handle = renamed.enqueue(order=7)
    object.__setattr__(renamed, "handler", lambda order_id: None)
    run_until_empty()
    dead = ArchivedJob.objects.get(pk=handle.id)
    assert (dead.state, dead.error_class) == (JobState.DEAD, "builtins.TypeError")
    assert "unexpected keyword argument 'order'" in dead.error_message


def test_job_failed_by_changed_signature_can_be_redriven_after_fix(declare, run_until_empty):
    renamed = declare("tests.renamed", max_attempts=1)(lambda order: order)
    handle = renamed.enqueue(order=7)
    object.__setattr__(renamed, "handler", lambda order_id: None)
    run_until_empty()
    assert handle.status() is JobState.DEAD
    object.__setattr__(renamed, "handler", lambda order: order)
    redrive_jobs([handle.id], actor="test")
    run_until_empty()
    assert handle.result() == 7


class BrokenPolicy:
    """A custom retry policy with a bug."""

    def delay_seconds(self, attempt, random):
        raise ZeroDivisionError


def test_broken_retry_policy_is_replaced_and_handler_error_is_kept(declare, start):
    @declare(max_attempts=2, retry=BrokenPolicy())
    def fail():
        raise ValueError("no such order")

    handle = fail.enqueue()
    start()
    wait_until(lambda: Execution.objects.filter(job_id=handle.id).exists(), "it has failed")

    failed = Execution.objects.filter(job_id=handle.id).earliest("lease_token")
    assert mentions(failed.reason, "ZeroDivisionError", "Exponential")
    assert "ValueError: no such order" in failed.traceback
