"""The options ``at_most_once`` and ``retry_on_timeout``."""

from unittest.mock import Mock

import pytest
from django.db import connection

from django_pgbroker import CircuitBreaker, ConfigurationError, Retry, Snooze, cancel_job, redrive_jobs
from django_pgbroker.domain.attempt_results import REASON_LIMIT, release
from django_pgbroker.domain.failures.no_retry import forbid_retry
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.maintenance.reclaim import OverdueJobMonitor, Reclaimer
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.operations.failures.retry_preview import preview_retries
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.signal_sender import flush_signals
from django_pgbroker.store.claim import claim_one_job
from django_pgbroker.testing import run_jobs
from django_pgbroker.worker.handlers import executor
from django_pgbroker.worker.pools.process.pool import ProcessPool
from tests.maintenance.waiting import wait_until
from tests.worker.claims import make_claim
from tests.worker.workers import QUICK

ONCE = {"at_most_once": True}
FINAL_TIMEOUT = {"retry_on_timeout": False}
TIMEOUT = JobStopped(Stop(StopKind.TIMED_OUT, "timeout of 1s exceeded"))
SHUTDOWN = JobStopped(Stop(StopKind.DRAINING, "worker is shutting down"))


def make_type(**options):
    return JobType("tests.once", lambda: None, **options)


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({"at_most_once": 1}, "at_most_once"),
        ({"retry_on_timeout": None}, "retry_on_timeout"),
        ({**ONCE, "is_atomic": True}, "atomic=True"),
        ({**ONCE, "max_interruptions": 0}, "max_interruptions"),
        ({**ONCE, "quarantine_after": 2}, "quarantine_after"),
    ],
)
def test_invalid_options_are_refused(options, named):
    with pytest.raises(ConfigurationError, match=named):
        make_type(**options)


def test_released_job_returns_to_its_queue():
    assert forbid_retry(release(make_claim()), make_type(**ONCE)).next_state is JobState.PENDING


def test_long_reason_keeps_its_explanation():
    result = AttemptResult(1, 1, Outcome.FAILED, JobState.SCHEDULED, 5.0, reason="x" * REASON_LIMIT)
    reason = forbid_retry(result, make_type(**ONCE)).reason
    assert len(reason) <= REASON_LIMIT
    assert reason.endswith("at_most_once=True")


@pytest.mark.django_db
@pytest.mark.parametrize("mode", ["tables", "inline", "chunk", "async"])
@pytest.mark.parametrize(
    ("options", "error", "outcome"),
    [
        (ONCE, ValueError(), Outcome.FAILED),
        (ONCE, TIMEOUT, Outcome.TIMED_OUT),
        (ONCE, SHUTDOWN, Outcome.INTERRUPTED),
        ({**ONCE, "retry_on": BaseException}, TIMEOUT, Outcome.TIMED_OUT),
        ({**ONCE, "retry_on": BaseException}, SHUTDOWN, Outcome.INTERRUPTED),
        (FINAL_TIMEOUT, TIMEOUT, Outcome.TIMED_OUT),
        (ONCE, Retry(), None),
        ({**ONCE, "retry_on": LookupError}, KeyError(), None),
        (FINAL_TIMEOUT, ValueError(), None),
        (FINAL_TIMEOUT, SHUTDOWN, None),
    ],
)
def test_job_runs_again_only_if_its_options_allow_it(declare, settings, mode, options, error, outcome):  # noqa: PLR0917
    settings.PGBROKER = {"INLINE": mode == "inline", "RETRY_ON": [ValueError]}
    calls, dead = [], []

    def handler(jobs=None):
        calls.append(1)
        if len(calls) == 1:
            raise error

    async def async_handler():
        handler()

    chunk = {"chunk": 5, "arguments": dict} if mode == "chunk" else {}
    declare("tests.once", on_dead=dead.append, **options, **chunk)(
        async_handler if mode == "async" else handler
    ).enqueue()

    runs = run_jobs(raise_errors=False)

    if outcome is None:
        assert (len(calls), runs[-1].state, dead) == (2, JobState.COMPLETED, [])
    else:
        assert (len(calls), runs[-1].state, [each.outcome for each in dead]) == (1, JobState.DEAD, [outcome])
        assert next(iter(options)) in dead[0].reason


@pytest.mark.django_db
def test_snooze_is_followed(declare):
    declare("tests.once", **ONCE)(lambda: Snooze(60)).enqueue()
    assert [run.state for run in run_jobs()] == [JobState.SCHEDULED]


@pytest.mark.django_db
@pytest.mark.parametrize("is_inline", [False, True])
def test_deliver_twice_runs_the_job_once(declare, settings, is_inline):
    settings.PGBROKER = {"INLINE": is_inline}
    declare("tests.once", **ONCE)(lambda: None).enqueue()
    assert [run.state for run in run_jobs(deliver_twice=True)] == [JobState.COMPLETED]


@pytest.mark.django_db
def test_job_whose_arguments_fail_to_load_is_retried(declare, monkeypatch):
    monkeypatch.setattr(executor, "load_watched", Mock(side_effect=[OSError("storage is down"), {}]))
    declare("tests.once", **ONCE)(lambda: None).enqueue()
    assert [run.state for run in run_jobs(raise_errors=False)] == [JobState.PENDING, JobState.COMPLETED]


@pytest.mark.django_db
def test_preview_names_the_restriction(declare):
    for name, options in (("tests.once", ONCE), ("tests.final", FINAL_TIMEOUT)):
        handle = declare(name, **options)(lambda: None).enqueue()
        assert next(iter(options)) in preview_retries(Job.objects.get(pk=handle.id), None).policy


def test_statement_timeout_is_final(declare, run_until_empty):
    @declare(statement_timeout=0.01, **FINAL_TIMEOUT)
    def slow():
        connection.cursor().execute("select pg_sleep(60)")

    slow.enqueue()
    run_until_empty()
    dead = ArchivedJob.objects.get()
    assert (dead.state, dead.attempt) == (JobState.DEAD, 1)
    assert "retry_on_timeout" in dead.reason


def test_abandoned_handler_is_not_retried(declare, start, gate, settings):
    settings.PGBROKER = {**QUICK, "STOP_GRACE_SECONDS": 1}
    handle = declare("tests.stuck", timeout=1, **FINAL_TIMEOUT)(lambda: gate.wait()).enqueue()  # noqa: PLW0108
    start(max_hung=5)
    wait_until(lambda: handle.status() is JobState.DEAD, "the job is a dead letter")
    dead = ArchivedJob.objects.get()
    assert dead.attempt == 1
    assert "retry_on_timeout" in dead.reason


def test_interrupted_job_is_dead_and_runs_after_a_redrive_that_keeps_attempts(declare, start, gate):
    dead = []
    handle = declare("tests.once", on_dead=dead.append, **ONCE)(lambda: gate.wait()).enqueue()  # noqa: PLW0108
    worker = start()
    gate.wait_until_arrived()
    worker.worker.stopping.abort.set()
    worker.drain()
    assert [each.outcome for each in dead] == [Outcome.INTERRUPTED]

    gate.open()
    redrive_jobs(handle.id, actor="test", keep_attempts=True)
    start(until_empty=True).join()
    assert handle.status() is JobState.COMPLETED


def test_stop_of_one_job_makes_a_dead_letter_of_the_rest_of_its_chunk(declare, start, gate):
    @declare(chunk=5, arguments=dict, **ONCE)
    def together(jobs):
        gate.wait()
        wait_until(jobs[0].ctx.should_stop, "the first job is cancelled")
        jobs[0].ctx.raise_if_stopped()

    first, second = together.enqueue(), together.enqueue()
    start()
    gate.wait_until_arrived()
    cancel_job(first.id, actor="test")
    gate.open()
    wait_until(lambda: not Job.objects.exists(), "both jobs have finished")
    assert (first.status(), second.status()) == (JobState.CANCELLED, JobState.DEAD)
    assert "another job in the chunk" in ArchivedJob.objects.get(pk=second.id).reason


def test_job_in_a_child_that_was_killed_for_another_job_is_dead():
    claim, pool = make_claim(), Mock()
    pool._directory.job_types = {claim.job_type_id: make_type(**ONCE)}
    current = Mock(token=claim.lease_token, __iter__=lambda _: iter((claim.lease_token, 0.0)))
    ProcessPool._handle_death(pool, Mock(running=(claim, current), held={claim.lease_token: claim}, killed_for=1))
    [result] = pool._deliver.call_args.args
    assert (result.outcome, result.next_state) == (Outcome.INTERRUPTED, JobState.DEAD)


def claim_and_set(gateway, rows, handle, assignment):
    with gateway.transaction():
        claim_one_job(gateway, handle.id, 1, 600)
    rows.run(f"update pgbroker.job set {assignment} where id = %s", handle.id)


def run_task(task, gateway):
    for report in task.tick(gateway, batch=10).reports:
        report()
    flush_signals(60)


EXPIRED = "lease_expires_at = now() - interval '1 hour'"
OVERDUE = "started_at = now() - interval '1 day'"


def test_reclaimer_makes_dead_letters_of_all_lost_claims_and_blames_none(declare, gateway, rows, settings):
    settings.PGBROKER = {"QUARANTINE_TYPE_AFTER_DEATHS": 1}
    dead = []
    once = declare("tests.once", on_dead=dead.append, **ONCE)(lambda: None)
    started, prefetched, ordinary = once.enqueue(), once.enqueue(), declare("tests.other")(lambda: None).enqueue()
    for handle in (started, ordinary):
        claim_and_set(gateway, rows, handle, EXPIRED)
    claim_and_set(gateway, rows, prefetched, f"{EXPIRED}, started_at = null")

    run_task(Reclaimer(), gateway)

    assert [(each.job_id, each.outcome) for each in dead] == [(started.id, Outcome.LOST), (prefetched.id, Outcome.LOST)]
    assert set(ArchivedJob.objects.values_list("reason", "deaths")) == {(dead[0].reason, 0)}
    assert list(Job.objects.values_list("state", "attempt", "deaths")) == [(JobState.PENDING, 0, 0)]
    assert not rows.one("select count(*) from pgbroker.job_type where quarantined_at is not null")


@pytest.mark.parametrize("options", [ONCE, FINAL_TIMEOUT])
def test_overdue_job_is_dead(declare, gateway, rows, options):
    dead = []
    claim_and_set(gateway, rows, declare("tests.once", on_dead=dead.append, **options)(lambda: None).enqueue(), OVERDUE)
    run_task(OverdueJobMonitor(), gateway)
    assert [each.outcome for each in dead] == [Outcome.TIMED_OUT]
    assert next(iter(options)) in dead[0].reason


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("cause", ["lost", "overdue", "interrupted"])
def test_worker_refuses_a_job_that_an_unaware_process_requeued(  # noqa: PLR0917
    declare, gateway, rows, run_until_empty, settings, monkeypatch, cause, is_async
):
    calls, dead = [], []

    async def async_handler():
        calls.append(1)

    handler = async_handler if is_async else lambda: calls.append(1)
    breaker = CircuitBreaker(failures=1)
    handle = declare("tests.once", on_dead=dead.append, breaker=breaker, **ONCE)(handler).enqueue()
    with monkeypatch.context() as patch:
        patch.setattr(registry, "find", lambda name: None)
        if cause == "interrupted":
            rows.run("update pgbroker.job set interruptions = 1")
        else:
            claim_and_set(gateway, rows, handle, EXPIRED if cause == "lost" else OVERDUE)
            run_task(Reclaimer() if cause == "lost" else OverdueJobMonitor(), gateway)
    rows.run("update pgbroker.job set available_at = now()")
    settings.PGBROKER = {**QUICK, "QUARANTINE_TYPE_AFTER_DEATHS": 1}

    run_until_empty()

    assert (calls, [each.outcome for each in dead]) == ([], [Outcome.LOST])
    redrive_jobs(handle.id, actor="test", keep_attempts=True)
    run_until_empty()
    assert (calls, handle.status()) == ([1], JobState.COMPLETED), "no quarantine or breaker holds it back"
