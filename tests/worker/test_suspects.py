"""Test crash isolation for jobs that were running when their worker died (suspects).

Each crash halves how many suspects run together. Only a job that is lost while running alone uses up an attempt.
"""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from django_pgbroker import JobState, RateLimit, cancel_jobs
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.runtime.stopping import Stopping
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.claim import read_claimed_jobs, send_claim_jobs
from django_pgbroker.store.leases import reclaim_jobs
from django_pgbroker.worker.fetching.poller import QueuePoller
from django_pgbroker.worker.state import WorkerState
from django_pgbroker.worker.suspects import Suspects
from tests.maintenance.waiting import wait_until
from tests.store.jobs import JobRows, completed
from tests.worker.timing import ManualClock

#: With this many crashes, a job runs alone in a pool of up to seven slots.
ALONE = 3


@pytest.fixture
def job_rows(broker_database, rows):
    return JobRows(rows)


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    """Replace the clock that measures how long suspects wait and run."""
    clock = ManualClock()
    monkeypatch.setattr(Suspects.__init__, "__defaults__", (clock,))
    return clock


def suspect(rows, *handles, crashes=1):
    rows.run(
        "update pgbroker.job set lapses = 1, suspicion = %s where id = any(%s)", crashes, [each.id for each in handles]
    )


def charges(job_rows, claims):
    return [
        (job_rows.live(each.id)["attempt"], job_rows.live(each.id)["deaths"], job_rows.live(each.id)["suspicion"])
        for each in claims
    ]


@pytest.mark.parametrize("batch", [1, 10])
def test_jobs_that_are_lost_together_keep_their_attempts_and_their_place(gateway, job_rows, batch):
    before = [job_rows.live(job_rows.job(max_attempts=1))["claim_order"] for _ in range(3)]
    claims = job_rows.claim(gateway, begin=2, worker_id=job_rows.rows.worker())
    job_rows.expire_leases(*claims)
    while reclaim_jobs(gateway, batch):
        pass
    assert charges(job_rows, claims) == [(0, 0, 1), (0, 0, 1), (0, 0, 0)]
    assert [job_rows.live(each.id)["claim_order"] for each in claims[:2]] == before[:2]


def test_jobs_whose_leases_expire_at_different_times_were_still_lost_together(gateway, job_rows):
    job_rows.fill(2)
    claims = job_rows.claim(gateway, worker_id=job_rows.rows.worker(silent_for=60))
    for claim in claims:
        job_rows.expire_leases(claim)
        assert len(reclaim_jobs(gateway, 10)) == 1
    assert charges(job_rows, claims) == [(0, 0, 1)] * 2


def test_jobs_that_are_lost_in_different_workers_are_each_charged(gateway, job_rows):
    claims = [
        job_rows.claim(gateway, 1, worker_id=job_rows.rows.worker(silent_for=60))[0]
        for _ in (job_rows.job(), job_rows.job())
    ]
    job_rows.expire_leases(*claims)
    reclaim_jobs(gateway, 10)
    assert charges(job_rows, claims) == [(1, 1, 1)] * 2


def test_a_stalled_job_of_a_live_worker_is_charged(gateway, job_rows):
    job_rows.fill(2)
    stalled, _ = job_rows.claim(gateway, worker_id=job_rows.rows.worker())
    job_rows.expire_leases(stalled)
    reclaim_jobs(gateway, 10)
    assert charges(job_rows, [stalled]) == [(1, 1, 1)]


def claim(gateway, job_rows, batch, worker_id=1, **options):
    given = {"queue_id": job_rows.queue, "job_type_ids": f"{{{job_rows.job_type}}}", "lease_seconds": 60, **options}
    return read_claimed_jobs(send_claim_jobs(gateway, batch=batch, begin=batch, worker_id=worker_id, **given))


def test_concurrent_claims_each_respect_their_suspect_limit(gateway, other_gateway, job_rows):
    job_rows.fill(20)
    job_rows.rows.run("update pgbroker.job set lapses = 1, suspicion = 2")
    with ThreadPoolExecutor() as pool:
        found = list(pool.map(lambda each: claim(each, job_rows, 10, suspect_room="{10,5}"), (gateway, other_gateway)))
    assert [len(claims) for claims in found] == [5, 5]
    assert Job.objects.filter(state=JobState.RUNNING).count() == 10


def test_a_claim_takes_the_most_suspect_jobs_first(gateway, job_rows):
    job_rows.fill(6)
    job_rows.rows.run(
        "update pgbroker.job set lapses = 1, suspicion = 1 + (id > (select min(id) + 2 from pgbroker.job))::int"
    )
    assert [each.suspicion for each in claim(gateway, job_rows, 6, suspect_room="{6,2}")] == [2, 2]


class SteppedWorker:
    """The claims of a worker without its threads. A test decides when its jobs finish and when it crashes."""

    def __init__(self, gateway, job_rows, slots, chunk=1):
        self.gateway, self.job_rows, self.slots = gateway, job_rows, slots * chunk
        self.id = job_rows.rows.worker(silent_for=60)
        self.poller = QueuePoller("default", 1, job_rows.queue, 1, 1, chunk=chunk)
        state = WorkerState(Stopping())
        self.in_flight = state.in_flight
        options = SimpleNamespace(settings=SimpleNamespace(lease_seconds=60))
        session = SimpleNamespace(gateway=gateway, options=options, directory=self.in_flight.directory)
        self.suspects = Suspects(session, state, {ExecutorKind.THREAD: SimpleNamespace(capacity=slots)})

    def fill(self):
        """Claim until nothing more fits, and return the jobs that have started."""
        started = []
        while not self.suspects.is_exclusive and (free := self.slots - len(self.in_flight)):
            poll = self.suspects.restrict(self.poller.poll(1, 0))
            limits = {"max_suspicion": poll.max_suspicion, "suspect_room": poll.suspect_room}
            if not (claims := claim(self.gateway, self.job_rows, free, self.id, **limits)):
                break
            self.in_flight.add(claims)
            started += self.suspects.hold(self.poller, claims)
            started += self.start_suspects()
        assert not self.in_flight.has_results, "a claim was released, which would waste a token of a rate limit"
        return started

    def start_suspects(self):
        return [each for claims in self.suspects.take_startable(0) for each in claims]

    def complete(self, claims):
        self.in_flight.accept(map(completed, claims))
        self.in_flight.end_cycle(acknowledge_jobs(self.gateway, self.in_flight.begin_cycle(len(claims))))
        self.suspects.make_room()

    def crash(self):
        self.job_rows.expire_leases(*self.in_flight.claims)
        reclaim_jobs(self.gateway, 1_000)


@pytest.mark.parametrize(
    ("workers", "slots", "chunk", "crashes", "expected"),
    [
        (1, 100, 1, 1, [100]),
        (4, 10, 1, 1, [40]),
        (1, 2, 20, 1, [40]),
        (1, 100, 1, 2, [50, 50]),
        (4, 10, 1, 2, [20, 20]),
        (1, 40, 1, 3, [20, 20]),
    ],
)
def test_healthy_jobs_run_together_after_crashes(gateway, job_rows, *, workers, slots, chunk, crashes, expected):
    job_rows.fill(sum(expected))
    for _ in range(crashes):
        doomed = [SteppedWorker(gateway, job_rows, slots, chunk) for _ in range(workers)]
        for step in (SteppedWorker.fill, SteppedWorker.crash):
            list(map(step, doomed))
    survivors, rounds = [SteppedWorker(gateway, job_rows, slots, chunk) for _ in range(workers)], []
    while any(started := [each.fill() for each in survivors]):
        rounds.append(sum(map(len, started)))
        list(map(SteppedWorker.complete, survivors, started))
    assert rounds == expected


@pytest.mark.parametrize(
    ("jobs", "slots", "positions", "max_crashes"),
    [(10, 10, [0], 5), (100, 100, [0], 8), (100, 100, [99], 8), (100, 100, [3, 70], 14), (40, 10, [0, 1], 6)],
)
def test_halving_finds_the_crashing_jobs_and_charges_no_other(
    gateway, job_rows, *, jobs, slots, positions, max_crashes
):
    job_rows.fill(jobs)
    job_rows.rows.run("update pgbroker.job set max_attempts = 1")
    ids = list(Job.objects.order_by("id").values_list("id", flat=True))
    crashing, crashes = {ids[each] for each in positions}, 0
    worker = SteppedWorker(gateway, job_rows, slots)
    while started := worker.start_suspects() or worker.fill():
        if crashing & {each.id for each in started}:
            worker.crash()
            worker, crashes = SteppedWorker(gateway, job_rows, slots), crashes + 1
            assert crashes <= max_crashes
        else:
            worker.complete(started)
    assert {job.id: (job.state, job.attempt, job.deaths) for job in ArchivedJob.objects.all()} == {
        each: (JobState.DEAD, 1, 1) if each in crashing else (JobState.COMPLETED, 1, 0) for each in ids
    }


@pytest.mark.parametrize(
    "options",
    [{}, {"concurrency": 6}, {"rate_limit": RateLimit(1, per=3600, burst=6)}, {"sequence_key": "{number}"}],
    ids=["plain", "concurrency", "rate", "sequence"],
)
def test_suspects_fill_every_pool_after_one_crash(declare, start, gate, rows, options):
    @declare(**options)
    def threaded(number):
        gate.wait()

    @declare()
    async def awaited():
        await asyncio.to_thread(gate.wait)

    suspect(rows, *(threaded.enqueue(number) for number in range(6)), awaited.enqueue(), awaited.enqueue())
    start(concurrency=6)
    gate.wait_until_arrived(8)
    assert Job.objects.filter(started_at__isnull=False).count() == 8


def test_two_crash_suspects_get_half_the_pool_while_other_jobs_run(declare, start, gate, rows):
    seen = []

    @declare()
    def ordinary():
        seen.append(Job.objects.filter(suspicion=2, started_at__isnull=False).count())

    @declare()
    def gated():
        gate.wait()

    suspect(rows, *(gated.using(queue=queue).enqueue() for queue in "aaabbb"), crashes=2)
    start("a,b", concurrency=4)
    gate.wait_until_arrived(2)
    others = [ordinary.using(queue=queue).enqueue() for queue in "aabb"]
    wait_until(lambda: all(each.status() is JobState.COMPLETED for each in others), "other jobs complete")
    gate.open()
    wait_until(lambda: not Job.objects.exists(), "the suspects complete")
    assert seen == [2] * 4


@pytest.fixture
def isolated(declare, start, gate, rows):
    """A job that was in many crashes, claimed by a worker that is still running another job."""
    first_done, observed = threading.Event(), []

    @declare()
    def ordinary():
        gate.wait()
        first_done.set()

    @declare()
    def dangerous():
        observed.append((first_done.is_set(), Job.objects.filter(state=JobState.RUNNING).count()))

    ordinary.enqueue()
    worker = start(concurrency=3)
    gate.wait_until_arrived()
    handle = dangerous.using(delay=3600).enqueue()
    suspect(rows, handle, crashes=ALONE)
    rows.run("update pgbroker.job set state = 0 where id = %s", handle.id)
    wait_until(lambda: worker.worker._suspects.is_exclusive, "it is claimed")
    return worker, handle, ordinary, observed


def test_a_suspect_runs_alone_when_its_group_cannot_be_halved(isolated, gate):
    _, _, ordinary, observed = isolated
    ordinary.enqueue()
    gate.open()
    wait_until(lambda: not Job.objects.exists(), "all complete")
    assert observed == [(True, 1)]


def test_worker_with_long_job_releases_suspect_and_continues(isolated, gate, clock):
    _, handle, ordinary, observed = isolated
    clock.now += 11
    wait_until(lambda: handle.status() is JobState.PENDING, "it is released")
    ordinary.enqueue()
    gate.wait_until_arrived()
    assert handle.status() is JobState.PENDING
    gate.open()
    wait_until(lambda: not Job.objects.exists(), "all complete")
    assert observed == [(True, 1)]


def test_a_waiting_suspect_is_released_when_its_worker_drains(isolated):
    worker, handle, _, observed = isolated
    worker.worker.stopping.request_drain()
    wait_until(lambda: handle.status() is JobState.PENDING, "it is released")
    assert (observed, Job.objects.get(pk=handle.id).suspicion) == ([], ALONE)


def test_a_waiting_suspect_can_be_cancelled(isolated):
    worker, handle, ordinary, observed = isolated
    cancel_jobs([handle.id], actor="alice")
    worker.worker._keeper.request_heartbeat()
    wait_until(lambda: handle.status() is JobState.CANCELLED, "it is cancelled")
    ordinary.enqueue()
    wait_until(lambda: Job.objects.filter(state=JobState.RUNNING).count() == 2, "the worker claims again")
    assert observed == []


def test_suspicion_is_cleared_when_attempt_finishes(declare, run_until_empty, rows):
    seen = []

    @declare(max_attempts=2)
    def failing(ctx):
        seen.append(Job.objects.get(pk=ctx.id).suspicion)
        raise ValueError

    suspect(rows, failing.enqueue(), crashes=2)
    run_until_empty()
    assert seen == [2, 0]
