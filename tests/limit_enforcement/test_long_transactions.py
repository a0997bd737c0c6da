"""Poll cycles that start at a lower bound find every job, and their cost doesn't grow during a long transaction."""

import pytest

from django_pgbroker import Concurrency, RateLimit, chain, enqueue_many, pause_queue, resume_queue
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.worker.cycle import run_cycle
from django_pgbroker.worker.fetching import bounds
from tests.limit_enforcement.claimers import ids, keys_of
from tests.query_plans.churn import old_snapshot
from tests.store.jobs import completed, result

pytestmark = pytest.mark.oldest

FAIR = {"QUEUES": {"default": {"fair": True}}}

SHAPES = {
    "plain": {},
    "keyed": {"concurrency": Concurrency(2, key="{key}")},
    "one key": {"concurrency": Concurrency(10)},
    "sequence": {"sequence_key": "{key}"},
    "rate": {"rate_limit": RateLimit(100_000, burst=100)},
    "fair": {},
}


@pytest.fixture(autouse=True)
def slow_head(monkeypatch):
    """Use bounds from the first job on, and never check the head unless a test moves the time."""
    monkeypatch.setattr(bounds.ClaimBounds, "is_slow", property(lambda self: bool(self._costs)))
    monkeypatch.setattr(bounds, "_MARGIN_SECONDS", 0.000_001)


@pytest.fixture(params=[{}, FAIR], ids=["plain queue", "fair queue"])
def queue(request, settings):
    settings.PGBROKER = request.param


def cycle(worker, claims=(), batch=20, now=0.0):
    """Complete ``claims`` and poll in the same transaction, as a busy worker does."""
    poller = worker.poller
    if keys_of(claims):
        poller.limits.expect_limited_jobs(now)
    report = run_cycle(
        worker.session, [completed(each) for each in claims], [poller.poll(batch, now)], freed_keys=keys_of(claims)
    )
    [found] = report.found
    found.update_poller(now)
    worker.start = found.poll.start
    return found.claims


def drain(worker):
    claims = cycle(worker) or cycle(worker)
    while claims:
        claims = cycle(worker, claims) or cycle(worker)


def count_entries_read(worker, work):
    """Return how many index entries of jobs and keys the worker's connection reads during ``work()``."""
    query = """
        select sum(pg_stat_get_tuples_returned(indexrelid))::bigint from pg_index
        where indrelid in ('pgbroker.job'::regclass, 'pgbroker.limit_key'::regclass)
    """

    def read():
        worker.session.gateway.connection.execute("select pg_stat_force_next_flush()")
        return worker.session.gateway.connection.execute(query).fetchone()[0]

    before = read()
    work()
    return read() - before


@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES)
def test_a_poll_cycle_reads_no_more_entries_as_dead_ones_pile_up(declare, connect, settings, shape):
    settings.PGBROKER = FAIR if shape == "fair" else {}
    job = declare("tests.work", **SHAPES[shape])(lambda key: None)
    worker = connect()

    def run_jobs(rounds):
        for _ in range(rounds):
            enqueue_many(job.using(tenant=f"t{number % 3}").s(number % 5) for number in range(30))
            drain(worker)

    with old_snapshot():
        run_jobs(3)
        early = count_entries_read(worker, lambda: run_jobs(3))
        run_jobs(25)
        late = count_entries_read(worker, lambda: run_jobs(3))

    assert not worker.start.is_head
    assert 0 < late < 1.5 * early


def test_a_poller_without_jobs_skips_the_entries_that_others_leave(declare, connect, queue):
    idle = connect()
    job = declare("tests.work")(lambda: None)
    busy = connect()
    cycle(idle)

    with old_snapshot():
        job.enqueue_many([{}] * 200)
        drain(busy)
        cycle(idle)

        assert count_entries_read(idle, lambda: cycle(idle)) < 10


def test_the_bound_does_not_pass_the_jobs_of_a_paused_queue(declare, connect, queue):
    job = declare("tests.work")(lambda: None)
    worker = connect()
    cycle(worker)
    pause_queue("default", actor="ada")
    handle = job.enqueue()
    cycle(worker)

    resume_queue("default", actor="ada")

    assert (ids(cycle(worker)), worker.start.is_head) == ([handle.id], False)


def test_a_woken_job_below_the_bound_goes_before_newer_jobs(declare, connect, queue):
    job = declare("tests.work", concurrency=Concurrency(1))(lambda: None)
    worker = connect()
    handles = [job.enqueue() for _ in range(3)]
    running = worker.poll()
    job.enqueue()
    assert worker.poll() == []

    for handle in handles[1:]:
        job.enqueue()
        running = cycle(worker, running)
        assert (ids(running), worker.start.is_head) == ([handle.id], False)


def test_a_job_woken_in_a_cycle_without_a_poll_is_remembered(declare, connect, queue):
    job = declare("tests.work", concurrency=Concurrency(1))(lambda: None)
    worker = connect()
    job.enqueue()
    waiting = job.enqueue()
    running = worker.poll()
    job.enqueue()
    worker.poll()

    worker.finish(*running)

    assert ids(worker.poll()) == [waiting.id]
    assert ids(worker.poll()) == []
    assert worker.poller.bounds.job_ids == set()


def test_unblocked_and_released_jobs_below_the_bound_are_claimed(declare, connect, queue):
    job = declare("tests.work")(lambda: None)
    worker = connect()
    chain(job.s(), job.s()).enqueue()
    job.enqueue()
    parent, prefetched = cycle(worker)
    job.enqueue()
    assert len(cycle(worker)) == 1

    assert ids(cycle(worker, [parent])) == [parent.id + 1]
    run_cycle(worker.session, [result(prefetched, Outcome.RELEASED, JobState.PENDING)], ())
    assert ids(cycle(worker)) == [prefetched.id]


def test_a_promoted_job_below_the_bound_is_claimed(declare, connect, rows, queue):
    job = declare("tests.work")(lambda: None)
    worker = connect()
    scheduled = job.using(delay=60).enqueue()
    job.enqueue()
    worker.poll()
    rows.run("update pgbroker.job set available_at = created_at, claim_order = created_at where id = %s", scheduled.id)

    assert ids(worker.poll()) == [scheduled.id]


def test_one_tenants_backlog_keeps_its_own_bound(declare, connect, settings):
    settings.PGBROKER = FAIR
    job = declare("tests.work")(lambda: None)
    worker = connect()
    backlog = [job.using(tenant="noisy").enqueue() for _ in range(6)]
    claimed = []
    for tenant in ["a", "b", "a", "c"]:
        other = job.using(tenant=tenant).enqueue()
        claims = ids(cycle(worker, batch=2))
        assert other.id in claims
        claimed += [each for each in claims if each != other.id]

    assert claimed == ids(backlog[:4])


def test_a_sweep_finds_urgent_and_overdue_jobs_without_polling_the_head(declare, connect, rows, queue, monkeypatch):
    monkeypatch.setattr(bounds.ClaimBounds, "uses_sweeps", True)
    monkeypatch.setattr(bounds, "_STOP_SWEEPS_SECONDS", 0)
    monkeypatch.setattr(bounds, "_STEP_SECONDS", 60)
    job = declare("tests.work")(lambda: None)
    worker = connect()
    job.using(delay=60).enqueue()
    rows.run("update pgbroker.job set available_at = now(), claim_order = now()")
    cycle(worker)
    urgent, overdue = job.using(priority=100).enqueue(), job.using(delay=60).enqueue()
    rows.run("update pgbroker.job set available_at = now() - interval '1 hour' where id = %s", overdue.id)
    rows.run("update pgbroker.job set claim_order = available_at where id = %s", overdue.id)

    found = []
    for step in range(1, 50):
        job.enqueue()
        found += ids(cycle(worker, now=step / 2))
        assert not worker.start.is_head

    assert {urgent.id, overdue.id} < set(found)


def test_a_fast_rate_limit_keeps_its_timer_but_its_jobs_still_run(declare, connect, rows, move_clock):
    job = declare("tests.work", rate_limit=RateLimit(100))(lambda: None)
    worker = connect()
    move_clock("0 s", stands_still=True)
    job.enqueue_many([{}] * 40)
    worker.claim(40)
    timers = set()

    for step in range(1, 6):
        move_clock(f"{step * 20} ms", stands_still=True)
        assert worker.poll()
        timers.add(rows.one("select wake_at from pgbroker.limit_key"))
        assert 0 < worker.poller.next_poll_at <= 0.01

    assert len(timers) == 1


def test_maintenance_wakes_the_jobs_of_a_timer_that_is_too_old_for_a_bounded_poll(declare, connect, move_clock):
    job = declare("tests.work", rate_limit=RateLimit(10, per=60, burst=3))(lambda: None)
    worker = connect()
    move_clock("0 s", stands_still=True)
    handles = job.enqueue_many([{}] * 10)
    assert worker.claim() == ids(handles[:3])

    move_clock("1 hour", stands_still=True)
    assert worker.claim() == []

    worker.sweep()
    worker.poller.limits.expect_limited_jobs(2.0)
    assert ids(cycle(worker, now=2.0)) == ids(handles[3:6])
