"""Races on one limit key, between two workers or between a worker and a producer."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from django.db import connections, transaction

from django_pgbroker import Concurrency, JobState, RateLimit
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import Job
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.limits.admission import prune_limit_keys, read_woken, send_wake_parked_jobs
from django_pgbroker.worker.cycle import PollResult, run_cycle
from tests.limit_enforcement.claimers import keys_of
from tests.maintenance.connections import stopped_in_mid_statement
from tests.maintenance.rows import Rows
from tests.maintenance.waiting import wait_until
from tests.store.jobs import completed

pytestmark = pytest.mark.oldest

ONE_AT_A_TIME = [{"concurrency": 1}, {"sequence_key": "only"}]


def work(account_id=0):
    pass


def poll_without_commit(worker, batch):
    worker.poller.limits.expect_limited_jobs(0.0)
    return PollResult(worker.session, worker.poller.poll(batch, 0.0))


@pytest.mark.parametrize("is_new_key", [True, False])
@pytest.mark.parametrize("options", [*ONE_AT_A_TIME, {"rate_limit": RateLimit(1, per=3600)}])
def test_a_claim_neither_waits_for_nor_overruns_an_uncommitted_admission(declare, connect, rows, options, is_new_key):
    job = declare(**options)(work)
    first, second = connect(), connect()
    if not is_new_key:
        job.enqueue()
        first.finish(*first.poll())
        rows.run("update pgbroker.limit_key set tokens = null")
    _, later = job.enqueue_many([{}] * 2)

    with first.session.gateway.transaction():
        assert len(poll_without_commit(first, 1).claims) == 1
        assert second.poll() == []
        assert (second.status.busy_keys, later.status()) == (1, JobState.PENDING)

    assert second.poll() == []
    assert later.status() is JobState.PARKED


@pytest.mark.parametrize("options", ONE_AT_A_TIME)
def test_an_acknowledgement_wakes_a_job_that_is_being_parked(declare, connect, rows, options):
    job = declare(**options)(work)
    first, second = connect(), connect()
    job.enqueue()
    [claim] = first.poll()
    later = job.enqueue()
    is_waiting = "select cardinality(pg_blocking_pids(%s::int)) > 0"

    with ThreadPoolExecutor(1) as pool:
        with second.session.gateway.transaction():
            assert poll_without_commit(second, 1).status.parked == 1
            woken = pool.submit(first.finish, claim)
            wait_until(
                lambda: woken.done() or rows.one(is_waiting, first.session.process_id),
                "the acknowledgement waits for the key",
            )
        assert woken.result(60) == ["default"]

    assert later.status() is JobState.PENDING


def test_a_token_returns_to_a_bucket_that_another_claim_is_using(declare, connect, rows):
    job = declare(rate_limit=RateLimit(1, per=3600, burst=2))(work)
    first, second = connect(), connect()
    returned = job.enqueue()
    [claim] = first.poll()
    job.enqueue_many([{}] * 2)
    is_waiting = "select cardinality(pg_blocking_pids(%s::int)) > 0"

    with ThreadPoolExecutor(1) as pool:
        with second.session.gateway.transaction():
            assert len(poll_without_commit(second, 1).claims) == 1
            released = pool.submit(first.finish, claim, outcome=Outcome.RELEASED, state=JobState.PENDING)
            wait_until(lambda: released.done() or rows.one(is_waiting, first.session.process_id), "the release waits")
        released.result(60)

    assert second.claim() == [returned.id]


def test_a_release_that_finds_its_job_locked_returns_one_token_later(declare, connect, other_gateway):
    job = declare(rate_limit=RateLimit(1, per=3600, burst=2))(work)
    worker = connect()
    returned, *_ = job.enqueue_many([{}] * 3)
    claim = min(worker.poll(), key=lambda each: each.id)

    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.job where id = %s for update", [claim.id])
        worker.finish(claim, outcome=Outcome.RELEASED, state=JobState.PENDING)
    assert worker.claim() == []
    worker.finish(claim, outcome=Outcome.RELEASED, state=JobState.PENDING)

    assert worker.claim() == [returned.id]


@pytest.mark.parametrize("options", ONE_AT_A_TIME)
def test_a_job_is_not_parked_behind_an_uncommitted_acknowledgement(declare, connect, options):
    job = declare(**options)(work)
    first, second = connect(), connect()
    job.enqueue()
    [claim] = first.poll()
    later = job.enqueue()
    gateway = first.session.gateway

    with gateway.transaction():
        acknowledge_jobs(gateway, [completed(claim)])
        assert read_woken(send_wake_parked_jobs(gateway, keys_of([claim]))) == {}
        assert second.poll() == []

    assert second.claim() == [later.id]


@pytest.mark.parametrize("options", ONE_AT_A_TIME)
def test_maintenance_wakes_a_parked_job_that_a_slower_claim_had_locked(declare, connect, options):
    """A claim keeps its lock on a row that has stopped being pending since its snapshot."""
    job = declare(**options)(work)
    first, slow = connect(), connect()
    job.enqueue()
    [claim] = first.poll()
    later = job.enqueue()
    poll = slow.poller.poll(1, 0.0)._replace(promote_lower_bound=None)

    def claim_slowly():
        return PollResult(slow.session, poll).claims

    def prepare():
        PollResult(slow.session, poll._replace(batch=0, begin=0, scan=0))
        stack.enter_context(slow.session.gateway.transaction())

    with ExitStack() as stack:
        with stopped_in_mid_statement(Rows(first.session.gateway), claim_slowly, prepare) as got:
            first.poll()
        assert (got, first.finish(claim), later.status()) == ([[]], [], JobState.PARKED)

    assert first.sweep() == 1
    assert first.claim() == [later.id]


def test_late_committed_job_waits_for_running_job_in_its_sequence(declare, connect):
    job = declare(sequence_key="only")(work)
    worker = connect()

    def enqueue_elsewhere():
        try:
            return job.enqueue()
        finally:
            connections.close_all()

    with ThreadPoolExecutor(1) as pool, transaction.atomic():
        early = job.enqueue()
        late = pool.submit(enqueue_elsewhere).result(60)
        [running] = worker.poll()
    assert running.id == late.id
    assert worker.claim() == []

    worker.finish(running)

    assert worker.claim() == [early.id]


def test_key_is_not_pruned_during_admission(declare, connect, gateway):
    job = declare(concurrency=1)(work)
    first, second = connect(), connect()
    job.enqueue()
    first.finish(*first.poll())
    job.enqueue_many([{}] * 2)

    with first.session.gateway.transaction():
        poll_without_commit(first, 1)
        assert prune_limit_keys(gateway, 0, 100, idle_seconds=0) == (0, 0)

    assert second.claim() == []


def test_workers_that_free_and_claim_the_same_keys_never_deadlock_or_exceed_a_limit(declare, connect):
    job = declare(concurrency=[Concurrency(2, key="{account_id}"), 9])(work)
    workers = [connect() for _ in range(4)]
    job.enqueue_many({"account_id": number % 7} for number in range(150))
    count = """
        select coalesce(max(jobs), 0), coalesce(sum(jobs), 0), exists (select from pgbroker.job)
        from (
            select count(*) as jobs from pgbroker.job join pgbroker.job_payload on job_id = id
            where state = 1 group by arguments
        ) as accounts
    """

    def drain(worker):
        held = []

        def is_drained():
            claims = worker.poll(5, results=[completed(claim) for claim in held], keys=keys_of(held))
            # Another worker's claim can lock a row that it lost the race for. Retry those jobs, as a real worker does.
            held[:] = [claim for claim in held if claim.id in worker.busy] + claims
            of_account, total, has_jobs = worker.session.gateway.connection.execute(count).fetchone()
            assert of_account <= 2
            assert total <= 9
            if not held:
                worker.sweep()
            return not has_jobs

        wait_until(is_drained, "all jobs have finished")

    with ThreadPoolExecutor(len(workers)) as pool:
        list(pool.map(drain, workers))

    assert not Job.objects.exists()


@pytest.mark.parametrize("batch", [1, 2])
def test_other_workers_are_woken_only_for_sequence_jobs_that_the_cycle_left(declare, connect, batch):
    job = declare(sequence_key="{account_id}")(work)
    worker = connect()
    job.enqueue_many({"account_id": number % 2} for number in range(4))
    claims = worker.poll()
    worker.poller.limits.expect_limited_jobs(0.0)

    polls = [worker.poller.poll(batch, 0.0)]
    report = run_cycle(worker.session, [*map(completed, claims)], polls, freed_keys=keys_of(claims))

    assert (len(report.found[0]), report.woken_queues) == (batch, ["default"] if batch == 1 else [])
