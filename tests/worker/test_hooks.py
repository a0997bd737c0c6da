"""Test the on_failure, on_dead and on_lost hooks of a job type."""

import logging
import threading

import pytest

from django_pgbroker import ConfigurationError, Discard, JobFailure, Snooze, job
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.reclaim import OverdueJobMonitor, Reclaimer
from django_pgbroker.models import ArchivedJob, Execution
from django_pgbroker.runtime.signal_sender import HookCall, SignalSender, flush_signals
from django_pgbroker.store.leases import reclaim_jobs
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning, mentions, numbers_in

HOOKS = ("on_failure", "on_dead", "on_lost")


class HookCalls(list):
    """Records hook calls as (option, failure) pairs, in order."""

    @property
    def hooks(self):
        return {option: lambda failure, option=option: self.append((option, failure)) for option in HOOKS}

    @property
    def names(self):
        return [option for option, _ in self]


@pytest.fixture
def hook_calls():
    return HookCalls()


def test_on_failure_is_called_per_attempt_then_on_dead(declare, run_until_empty, hook_calls):
    @declare(max_attempts=2, **hook_calls.hooks)
    def fail(order: int):
        raise ValueError("wrong")

    handle = fail.using(tenant="acme").enqueue(7)
    run_until_empty()

    assert hook_calls.names == ["on_failure", "on_failure", "on_dead"]
    first, last, dead = (failure for _, failure in hook_calls)
    assert [failure.attempt for failure in (first, last, dead)] == [1, 2, 2]
    assert (first.job_id, first.job_type, first.queue, first.tenant) == (handle.id, "tests.fail", "default", "acme")
    assert (first.outcome, first.next_state, first.reason) == (Outcome.FAILED, JobState.PENDING, None)
    assert (dead.next_state, dead.arguments) == (JobState.DEAD, {"order": 7})
    assert dead.reason == ArchivedJob.objects.get().reason
    assert (first.error.error_class, first.error.message) == ("builtins.ValueError", "wrong")
    assert first.delay_seconds == 0
    assert first.run_seconds > 0


def test_hook_runs_after_commit_in_signal_thread(declare, run_until_empty):
    seen = []

    def look(failure):
        seen.append((ArchivedJob.objects.get(pk=failure.job_id).state, threading.current_thread().name))

    @declare(on_dead=look)
    def give_up():
        raise Discard

    give_up.enqueue()
    run_until_empty()
    assert seen == [(JobState.DEAD, "pgbroker-signals")]


def test_hooks_are_not_called_for_success_or_snooze(declare, run_until_empty, hook_calls):
    runs = []

    @declare(**hook_calls.hooks)
    def patient():
        runs.append(1)
        if len(runs) == 1:
            raise Snooze(1)

    patient.enqueue()
    run_until_empty()
    assert runs == [1, 1]
    assert not hook_calls


def test_exceeding_max_snoozes_calls_only_on_dead(declare, run_until_empty, hook_calls):
    @declare(max_snoozes=1, **hook_calls.hooks)
    def wait_for_ever():
        raise Snooze(1)

    wait_for_ever.enqueue()
    run_until_empty()
    assert hook_calls.names == ["on_dead"]
    assert numbers_in(hook_calls[0][1].reason) == [2, 1]


def test_hooks_are_called_for_async_handlers(declare, run_until_empty, hook_calls):
    @declare(max_attempts=1, **hook_calls.hooks)
    async def fail():
        raise ValueError

    fail.enqueue()
    run_until_empty()
    assert hook_calls.names == ["on_failure", "on_dead"]


def expire_and_reclaim(other_gateway):
    """Expire and reclaim leases in one transaction, so that the worker can't renew or lock them in between."""
    with other_gateway.transaction():
        other_gateway.connection.execute("update pgbroker.job set lease_expires_at = now() - interval '1 s'")
        return [taken.next_state for taken in reclaim_jobs(other_gateway, batch=10)]


@pytest.mark.parametrize("succeeds", [True, False])
def test_fenced_off_result_calls_only_on_lost(declare, start, *, gate, other_gateway, hook_calls, succeeds):
    @declare(max_attempts=1, **hook_calls.hooks)
    def quick():
        gate.wait()
        if not succeeds:
            raise ValueError("never recorded")

    handle = quick.enqueue()
    worker = start(concurrency=1)
    gate.wait_until_arrived()
    assert expire_and_reclaim(other_gateway) == [JobState.DEAD]
    gate.open()
    wait_until(lambda: hook_calls, "the hook is called")
    worker.drain()

    [(option, failure)] = hook_calls
    assert (option, failure.job_id, failure.attempt) == ("on_lost", handle.id, 1)
    assert failure.outcome is (Outcome.COMPLETED if succeeds else Outcome.FAILED)
    assert [each.outcome for each in Execution.objects.filter(job_id=handle.id)] == [Outcome.LOST]


def test_job_reclaimed_by_same_worker_is_lost_once_and_completed_once(declare, start, gate, other_gateway, hook_calls):
    @declare(**hook_calls.hooks)
    def quick():
        gate.wait()

    handle = quick.enqueue()
    worker = start(concurrency=2)
    gate.wait_until_arrived()
    assert expire_and_reclaim(other_gateway) == [JobState.PENDING]
    gate.wait_until_arrived()
    gate.open()
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the second claim ends")
    worker.drain()

    [(option, failure)] = hook_calls
    assert (option, failure.attempt, failure.outcome) == ("on_lost", 1, Outcome.COMPLETED)


def run_task(task, gateway):
    for report in task.tick(gateway, batch=10).reports:
        report()
    assert flush_signals(60)


@pytest.fixture
def run_elsewhere(broker_database, rows):
    """Return a function that makes a job look as if another worker has been running it for an hour."""

    def run_elsewhere(handle, lease_in):
        rows.run(
            "update pgbroker.job set state = 1, attempt = 1, lease_token = 5, leased_at = now() - interval '1 h',"
            " started_at = now() - interval '1 h', lease_expires_at = now() + %s * interval '1 s', worker_id = 77"
            " where id = %s",
            lease_in,
            handle.id,
        )

    return run_elsewhere


@pytest.mark.parametrize(("max_attempts", "names"), [(1, ["on_dead"]), (2, [])])
def test_reclaimer_calls_on_dead_for_dead_letters(
    declare, gateway, *, run_elsewhere, hook_calls, caplog, max_attempts, names
):
    @declare(max_attempts=max_attempts, **hook_calls.hooks)
    def noop():
        """Do nothing."""

    handle = noop.enqueue()
    run_elsewhere(handle, -60)
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        run_task(Reclaimer(), gateway)

    assert hook_calls.names == names
    assert [(failure.job_id, failure.outcome, bool(failure.reason)) for _, failure in hook_calls] == [
        (handle.id, Outcome.LOST, True)
    ] * len(names)
    errors = [record for record in caplog.records if record.levelno >= logging.ERROR]
    assert [(record.event, record.exc_info) for record in errors] == [("job.dead", None)] * len(names)


def test_overdue_job_calls_on_failure_and_on_dead(declare, gateway, run_elsewhere, hook_calls, caplog):
    @declare(max_attempts=1, timeout=60, **hook_calls.hooks)
    def noop():
        """Do nothing."""

    run_elsewhere(noop.enqueue(), 600)
    run_task(OverdueJobMonitor(), gateway)

    assert hook_calls.names == ["on_failure", "on_dead"]
    assert {failure.outcome for _, failure in hook_calls} == {Outcome.TIMED_OUT}
    assert [record.event for record in caplog.records] == ["job.overdue", "job.dead"]


@pytest.mark.parametrize("error", [RuntimeError("no"), SystemExit()])
def test_hook_exception_is_logged_and_next_hook_runs(declare, run_until_empty, hook_calls, caplog, error):
    def fail_too(failure):
        raise error

    @declare(max_attempts=1, on_failure=fail_too, on_dead=hook_calls.hooks["on_dead"])
    def fail():
        raise ValueError

    fail.enqueue()
    assert run_until_empty() == 0

    assert hook_calls.names == ["on_dead"]
    [record] = [record for record in caplog.records if record.event == "hook.failed"]
    assert mentions(record.getMessage(), "on_failure", "tests.fail")
    assert record.exc_info[1] is error


def make_failure(name="tests.slow"):
    return JobFailure(1, name, "default", None, 1, Outcome.FAILED, JobState.DEAD, None, None, 0.0, None, None)


def test_slow_hook_is_logged_once_with_its_name(caplog):
    release = threading.Event()
    sender = SignalSender(slow_seconds=0.001)
    call = HookCall("on_dead", lambda failure: release.wait(60), make_failure(), JobIdentity.unknown(1))
    sender.put([call])
    wait_until(lambda: not sender._waiting, "it is called")
    wait_until(lambda: sender.put([call]) or "hook.slow" in caplog.text, "put() logs the slow hook")
    sender.put([call])
    release.set()
    assert sender.flush(60)
    assert caplog.text.count("hook.slow") == 1
    assert mentions(caplog.text, "on_dead", "tests.slow")


async def async_hook(failure):
    """An async function, which isn't a valid hook."""


@pytest.mark.parametrize("hook", [5, "path.to.it", lambda: None, lambda failure, more: None, async_hook])
@pytest.mark.parametrize("option", HOOKS)
def test_invalid_hook_is_rejected_on_declaration(option, hook):
    with pytest.raises(ConfigurationError, match=mentioning("tests.hooks", option)):
        job("tests.hooks", **{option: hook})(lambda: None)
