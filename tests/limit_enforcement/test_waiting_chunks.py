"""With ``chunk_wait``, jobs wait until their chunk is full, and limits count the chunk as one job."""

from collections import Counter
from datetime import timedelta

import pytest

from django_pgbroker import CircuitBreaker, Concurrency, JobState, RateLimit, cancel_job, chain, move_jobs
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.states import Outcome, ParkedReason
from django_pgbroker.models import Job
from django_pgbroker.registry import registry
from django_pgbroker.runtime.declarations import sync_limits
from django_pgbroker.store.claim import claim_one_job
from django_pgbroker.testing import run_jobs
from tests.limit_enforcement.claimers import arguments_of, ids
from tests.limit_enforcement.test_rates import at
from tests.maintenance.waiting import wait_until

__all__ = ["at"]

pytestmark = pytest.mark.oldest


def page(host="a", tokens=1):
    pass


@pytest.fixture
def calls():
    return []


@pytest.fixture
def embed(declare, calls):
    def embed(**options):
        options = {"chunk": 10, "chunk_wait": 60, "arguments": page} | options
        return declare("tests.embed", **options)(lambda jobs: calls.append([each.id for each in jobs]))

    return embed


@pytest.fixture
def connect_chunks(connect):
    def connect_chunks(queue="default"):
        worker = connect(queue)
        [poller] = [each for each in worker.session.pollers if each.chunk == 10]
        poller.bounds, worker.poller = worker.poller.bounds, poller
        return worker

    return connect_chunks


def take(worker):
    """Return the jobs of the next call."""
    while not (claims := worker.poll(1)) and worker.poller.limits.is_parking:
        pass
    return claims


def test_jobs_that_trickle_in_to_several_workers_form_a_full_chunk(embed, connect_chunks, at):
    job, workers, handles = embed(), [connect_chunks(), connect_chunks()], []
    for number in range(9):
        at(number)
        handles.append(job.enqueue())
        assert take(workers[number % 2]) == []
    assert set(Job.objects.values_list("parked_reason", "attempt")) == {(ParkedReason.CHUNK, 0)}
    assert workers[0].sweep() == 0

    handles.append(job.enqueue())

    assert ids(take(workers[0])) == ids(handles)
    assert set(Job.objects.values_list("state", "parked_on", "attempt")) == {(JobState.RUNNING, None, 1)}


def test_a_partial_chunk_runs_when_its_oldest_job_has_waited(embed, connect_chunks, at):
    job, worker = embed(chunk_wait=timedelta(minutes=1)), connect_chunks()
    first = job.enqueue()
    at(50)
    second = job.enqueue()
    assert take(worker) == []
    assert worker.status.token_seconds == pytest.approx(10)

    worker.session.close()
    at(60)

    assert ids(take(connect_chunks())) == [first.id, second.id]


def test_a_job_does_not_wait_until_it_expires(embed, connect_chunks, at):
    job, worker = embed(), connect_chunks()
    handle = job.using(expires=20).enqueue()
    assert take(worker) == []

    at(11)

    assert ids(take(worker)) == [handle.id]


@pytest.mark.parametrize("is_fair", [False, True])
def test_an_overdue_backlog_of_several_tenants_forms_full_chunks(embed, connect_chunks, at, settings, is_fair):
    settings.PGBROKER = {"QUEUES": {"default": {"fair": is_fair}}}
    job, worker = embed(), connect_chunks()
    tenants = "abcdefghijkl"  # More than a chunk has jobs.
    for _ in range(10):
        for tenant in tenants:
            job.using(tenant=tenant).enqueue()
    at(100)

    chunks = [[claim.tenant_name for claim in take(worker)] for _ in tenants]

    assert sorted(chunks) == [[tenant] * 10 for tenant in tenants]


@pytest.mark.parametrize("apart", ["tenant", "key"])
def test_due_chunks_do_not_wait_for_jobs_that_cannot_join_them(embed, connect_chunks, at, apart):
    job, worker = embed(concurrency=Concurrency(1, key="{host}", per_tenant=True)), connect_chunks()
    for number in range(50):
        job.using(tenant=f"t{number}" if apart == "tenant" else "t").enqueue(host=number if apart == "key" else "a")
    assert take(worker) == []

    at(60)

    assert [(len(worker.poll(1)), worker.status.parked) for _ in range(50)] == [(1, 0)] * 50


def test_a_rate_limit_counts_calls(embed, connect_chunks, at):
    job, worker = embed(rate_limit=RateLimit(1, per=10)), connect_chunks()
    handles = job.enqueue_many([{}] * 25)

    assert (ids(take(worker)), take(worker)) == (ids(handles[:10]), [])
    handles += job.enqueue_many([{}] * 15)
    at(9.9)
    assert (take(worker), worker.sweep()) == ([], 0)
    for number in (1, 2, 3):
        at(10.1 * number)
        assert (ids(take(worker)), take(worker)) == (ids(handles[10 * number : 10 * number + 10]), [])


def test_without_chunk_wait_a_limit_still_counts_jobs(embed, connect_chunks, at):
    job, worker = embed(chunk_wait=None, rate_limit=RateLimit(1, per=10, burst=3)), connect_chunks()
    job.enqueue_many([{}] * 25)

    assert len(take(worker)) == 3


@pytest.mark.parametrize(("cost", "size", "seconds"), [("{tokens}", 10, 50), (1, 10, 10), (30, 3, 90), (5000, 1, 5000)])
def test_a_cost_adds_up_to_a_tenth_of_the_limit(embed, connect_chunks, at, *, cost, size, seconds):
    job, worker = embed(rate_limit=RateLimit(1000, per=1000, cost=cost)), connect_chunks()
    job.enqueue_many([{"tokens": 5}] * 30)

    assert len(take(worker)) == size
    at(seconds - 1)
    assert take(worker) == []
    at(seconds * 1.02 + 1)
    assert len(take(worker)) == size


@pytest.mark.parametrize(("tokens", "burst", "size"), [(900, 1, 1), (240, 1, 4), (900, 9000, 10)])
def test_the_calls_of_a_backlog_stay_within_the_budget(embed, connect_chunks, at, *, tokens, burst, size):
    job, worker = embed(rate_limit=RateLimit(10_000, per=40, burst=burst, cost="{tokens}")), connect_chunks()
    job.enqueue_many([{"tokens": tokens}] * 300)

    now, calls = 0, []
    while now < 50:
        while claims := take(worker):
            calls.append((now, len(claims)))
        at(now := now + worker.status.token_seconds)

    peak = max(sum(jobs for time, jobs in calls if first <= time < first + 40) for first, _ in calls)
    assert max(jobs for _, jobs in calls) == size
    assert 9000 <= peak * tokens <= 10_000 + burst - 1


def test_a_concurrency_limit_counts_the_calls_of_each_key(embed, connect_chunks, at):
    job, worker = embed(concurrency=Concurrency(1, key="{host}")), connect_chunks()
    job.enqueue_many([{"host": "a"}, {"host": "b"}] * 20)

    first, second = take(worker), take(worker)

    assert (arguments_of(first, "host"), arguments_of(second, "host"), take(worker)) == (["a"] * 10, ["b"] * 10, [])
    worker.finish(*second)
    assert arguments_of(take(worker), "host") == ["b"] * 10


def test_tenants_take_turns_with_their_chunks(embed, connect_chunks, at, settings):
    settings.PGBROKER = {"QUEUES": {"default": {"fair": True}}}
    job, worker = embed(rate_limit=RateLimit(1, per=1)), connect_chunks()
    job.using(tenant="large").enqueue_many([{}] * 100)
    take(worker), take(worker)
    job.using(tenant="small").enqueue_many([{}] * 10)

    started = Counter()
    for seconds in (1.1, 2.2):
        take(worker)
        at(seconds)
        started.update(claim.tenant_name for claim in take(worker))

    assert started == {"large": 10, "small": 10}


@pytest.mark.parametrize("remove", [cancel_job, lambda job_id, actor: move_jobs([job_id], "other", actor=actor)])
def test_a_chunk_goes_on_without_the_job_that_waited_for_its_limit(embed, connect_chunks, at, settings, remove):
    settings.PGBROKER = {"QUEUES": {"default": {}, "other": {}}}
    job, worker = embed(rate_limit=RateLimit(1, per=10)), connect_chunks()
    handles = job.enqueue_many([{}] * 21)
    take(worker), take(worker)

    remove(handles[10].id, actor="ada")
    at(11)
    worker.sweep()

    assert ids(take(worker)) == ids(handles[11:])


def test_a_queue_limit_leaves_the_poller_idle(embed, connect_chunks, at, settings):
    settings.PGBROKER = {"QUEUES": {"default": {"concurrency": 1}}}
    job, worker = embed(), connect_chunks()
    job.enqueue_many([{}] * 20)
    first = take(worker)

    assert (len(first), take(worker), worker.status.parked, worker.status.token_seconds) == (10, [], 0, None)
    worker.finish(*first)
    assert len(take(worker)) == 10


def test_suspects_run_together_without_waiting_or_taking_others_along(embed, connect_chunks, at):
    job, worker = embed(), connect_chunks()
    handles = job.enqueue_many([{}] * 6)
    Job.objects.filter(pk__in=ids(handles[3:])).update(suspicion=1, lapses=1)
    poll = worker.poller.poll
    worker.poller.poll = lambda *args: poll(*args)._replace(suspect_room="{2}")

    assert (ids(take(worker)), ids(take(worker)), take(worker)) == (ids(handles[3:5]), ids(handles[5:]), [])


def test_a_probe_and_a_manual_run_do_not_wait(embed, connect_chunks, at, gateway):
    job, worker = embed(breaker=CircuitBreaker()), connect_chunks()
    waiting = job.enqueue()
    take(worker)
    probe, manual = job.enqueue(), job.enqueue()
    gateway.connection.execute("update pgbroker.breaker set state = 2, probe_ids = array[%s::bigint]", [probe.id])

    assert ids(take(worker)) == [probe.id]
    with gateway.transaction():
        assert claim_one_job(gateway, manual.id, worker.session.worker_id, 50).id == manual.id
    assert waiting.status() is JobState.PARKED


def test_a_released_chunk_returns_no_more_than_it_paid(embed, connect_chunks, at):
    job, worker = embed(rate_limit=RateLimit(1, per=10, burst=2)), connect_chunks()
    job.enqueue_many([{}] * 50)
    first, _ = take(worker), take(worker)

    worker.finish(*first, outcome=Outcome.RELEASED, state=JobState.PENDING)

    assert len(take(worker) + take(worker)) <= 10


def test_waiting_jobs_run_after_the_option_is_removed(embed, connect_chunks, at):
    job, worker = embed(), connect_chunks()
    handles = job.enqueue_many([{}] * 3)
    take(worker)

    object.__setattr__(registry.get("tests.embed"), "chunk_wait_seconds", None)
    sync_limits("default")
    worker.sweep()

    assert ids(take(connect_chunks())) == ids(handles)


@pytest.mark.django_db
def test_run_jobs_fills_chunks_and_then_runs_the_rest(embed, declare, calls):
    job, read = embed(), declare("tests.read")(lambda: None)
    for _ in range(13):
        chain(read.s(), job.s()).enqueue()

    run_jobs()

    assert [len(each) for each in calls] == [10, 3]


@pytest.mark.slow
def test_racing_workers_run_each_job_once_in_full_chunks(embed, declare, calls, start, rows):
    job = embed(chunk_wait=3600, rate_limit=RateLimit(50), concurrency=2)
    read = declare("tests.read", concurrency=3)(lambda: None)
    for _ in range(100):
        chain(read.s(), job.s()).enqueue()

    for _ in range(3):
        start(concurrency=2)

    wait_until(lambda: not rows.one("select count(*) from pgbroker.job"), "the jobs finish")
    assert ([len(each) for each in calls], len(set().union(*calls))) == ([10] * 10, 100)


@pytest.mark.slow
def test_until_empty_runs_a_partial_chunk(embed, calls, run_until_empty):
    embed(chunk_wait=0.5).enqueue_many([{}] * 13)

    assert run_until_empty() == 0
    assert sorted(map(len, calls)) == [3, 10]


@pytest.mark.parametrize(
    "options",
    [{"chunk_wait": -1}, {"chunk_wait": "1"}, {"chunk_wait": 86_401}, {"chunk": None}, {"sequence_key": "{host}"}],
)
def test_invalid_options_are_refused(embed, options):
    with pytest.raises(ConfigurationError, match="chunk_wait"):
        embed(**options)
