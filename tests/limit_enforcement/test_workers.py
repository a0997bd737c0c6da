"""Limits in running workers, without maintenance."""

import threading
from unittest.mock import Mock

import pytest
from django.core.management import CommandError, call_command

from django_pgbroker import Concurrency, JobState, RateLimit
from django_pgbroker.domain.limits.rules import LimitScope
from django_pgbroker.domain.records import PollStatus
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.worker.claims import InFlightJobs
from django_pgbroker.worker.fetching import fetcher
from django_pgbroker.worker.fetching.fetcher import Dispatcher, Fetcher
from django_pgbroker.worker.fetching.poller import QueuePoller
from tests.limit_enforcement.claimers import override, wait_for_limited_jobs
from tests.maintenance.waiting import wait_until


@pytest.mark.parametrize("options", [{}, {"atomic": True}])
@pytest.mark.parametrize(
    "limit",
    [
        {"concurrency": Concurrency(1, key="{account_id}")},
        {"sequence_key": "{account_id}"},
        {"rate_limit": RateLimit(100, key="{account_id}")},
    ],
)
def test_a_worker_wakes_and_runs_every_parked_job(declare, run_until_empty, limit, options):
    job = declare("tests.work", **limit, **options)(lambda account_id: None)
    job.enqueue_many({"account_id": number % 2} for number in range(20))

    assert run_until_empty(concurrency=4) == 0

    assert list(ArchivedJob.objects.values_list("state", "attempt")) == [(JobState.COMPLETED, 1)] * 20


def test_a_running_worker_obeys_a_new_limit_at_once(declare, start, gate):
    job = declare("tests.work")(gate.wait)
    start(concurrency=4)
    job.enqueue()
    gate.wait_until_arrived()

    override(LimitScope.JOB_TYPES, job.name, 2)
    job.enqueue_many([{}] * 3)

    wait_until(lambda: Job.objects.filter(state=JobState.PARKED).count() == 2, "two jobs are parked")
    assert Job.objects.filter(state=JobState.RUNNING).count() == 2


def test_a_worker_that_prefetched_slow_jobs_gives_their_slots_to_another(declare, start, gate):
    quick = declare("tests.quick")(lambda: None)
    slow = declare("tests.slow", concurrency=3)(gate.wait)
    quick.enqueue_many([{}] * 200)
    start(concurrency=1)
    wait_until(lambda: not Job.objects.exists(), "the worker has learned to prefetch")

    slow.enqueue_many([{}] * 3)
    gate.wait_until_arrived()
    start(concurrency=2)

    gate.wait_until_arrived(2)


def test_a_failing_job_keeps_its_place_in_its_sequence(declare, start, rows):
    order, lock = [], threading.Lock()

    @declare(sequence_key="only")
    def apply(number, ctx):
        with lock:
            order.append(number)
        if number % 3 == 0 and ctx.attempt == 1:
            raise ValueError(number)

    apply.enqueue_many({"number": number} for number in range(7))
    workers = [start(until_empty=True), start(until_empty=True)]
    wait_for_limited_jobs(rows)
    for worker in workers:
        worker.join()

    assert order == [0, 0, 1, 2, 3, 3, 4, 5, 6, 6]


@pytest.mark.parametrize(("handler_seconds", "plain", "limited"), [(0.125, 9, 5), (0.0009765625, 259, 56)])
def test_only_very_short_jobs_are_prefetched_under_a_limit(handler_seconds, plain, limited):
    poller = QueuePoller("default", 1, 1, 0.01, 5.0)
    fetcher = Fetcher([poller], 5, 1000)
    fetcher.measure(1, handler_seconds)
    [poll] = fetcher.plan(0, 0.0)
    assert poll.batch == plain

    poller.learn(poll, [], None, 0.0, PollStatus(is_fair=False, limited=1, token_seconds=None))

    assert [(poll.admits, poll.batch) for poll in fetcher.plan(0, 0.0)] == [(True, limited)]
    assert [(poll.admits, poll.batch) for poll in fetcher.plan(0, 60.0)] == [(False, plain)]


def test_other_job_types_pass_a_backlog_when_polls_are_planned_before_the_last_result_is_read():
    poller = QueuePoller("default", 1, 1, 0.01, 5.0, job_type_ids="{7,8}")
    parking = PollStatus(False, 2000, None, parked=2000, parked_type_ids=frozenset({7}))

    for poll in [poller.poll(10, 0.0), poller.poll(10, 0.0)]:
        poller.learn(poll, [], None, 0.0, parking)

    polls = [poller.poll(10, 0.0), poller.poll(10, 0.0)]
    assert [(poll.job_type_ids, poll.scan) for poll in polls] == [("{0,8}", 10), ("{7,8}", 2000)]


def test_pgbroker_run_respects_concurrency_limit(declare, connect):
    job = declare("tests.work", concurrency=1)(lambda: None)
    worker = connect()
    _, second = job.enqueue_many([{}] * 2)
    [claim] = worker.poll(1)

    with pytest.raises(CommandError):
        call_command("pgbroker_run", second.id)
    assert second.status() is JobState.PENDING

    worker.finish(claim)
    call_command("pgbroker_run", second.id)
    assert second.status() is JobState.COMPLETED


def test_a_job_claimed_for_a_slot_that_stays_busy_is_released(declare, connect, monkeypatch):
    job = declare("tests.work", rate_limit=RateLimit(100, burst=10))(lambda: None)
    worker, in_flight = connect(), InFlightJobs()
    job.enqueue_many([{}] * 5)
    in_flight.add(claims := worker.poll())
    pool = Mock(capacity=2, backlog_size=0, running_ids=lambda: {0})
    dispatcher = Dispatcher(worker.session, {worker.poller.kind: pool}, in_flight)
    dispatcher.resize(2)
    monkeypatch.setattr(fetcher, "time", clock := Mock(monotonic=lambda: 100.0))

    dispatcher.give(claims, is_early=True)

    pool.give.assert_called_once_with(claims[:3])
    assert [(each.job_id, each.outcome) for each in in_flight.results] == [
        (each.id, Outcome.RELEASED) for each in claims[3:]
    ]
    assert [dispatcher.may_begin(each) for each in claims[:3]] == [True, True, True]
    clock.monotonic = lambda: 100.02
    assert [dispatcher.may_begin(each) for each in claims[:3]] == [True, False, False]


def test_a_worker_releases_a_job_that_is_late_for_its_rate_limit(declare, run_until_empty, monkeypatch):
    tokens = []
    job = declare("tests.work", rate_limit=RateLimit(100))(lambda ctx: ctx.lease_token)
    monkeypatch.setattr(Dispatcher, "may_begin", lambda _, claim: tokens.append(claim.lease_token) or len(tokens) > 1)
    handle = job.enqueue()

    run_until_empty()

    assert (handle.result(), ArchivedJob.objects.get().attempt) == (tokens[1], 1)
