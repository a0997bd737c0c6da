"""Jobs that were running when a worker crashed run apart, and only a job that is lost alone is charged."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from django_pgbroker import JobState, cancel_jobs
from django_pgbroker.models import Job
from django_pgbroker.store.reclaim import reclaim_jobs
from django_pgbroker.worker.suspects import Suspects
from tests.maintenance.waiting import wait_until
from tests.store.jobs import Shop
from tests.worker.timing import ManualClock


@pytest.fixture
def shop(broker_database, rows):
    return Shop(rows)


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    """The time that suspects wait and run for."""
    clock = ManualClock()
    monkeypatch.setattr(Suspects.__init__, "__defaults__", (clock,))
    return clock


def suspect(rows, *handles, crashes=1):
    rows.run(
        "update pgbroker.job set lapses = 1, suspicion = %s where id = any(%s)", crashes, [each.id for each in handles]
    )


def charges(shop, claims):
    return [
        (shop.live(each.id)["attempt"], shop.live(each.id)["deaths"], shop.live(each.id)["suspicion"])
        for each in claims
    ]


@pytest.mark.parametrize("batch", [1, 10])
def test_jobs_that_are_lost_together_keep_their_attempts_and_their_place(gateway, shop, batch):
    before = [shop.live(shop.job(max_attempts=1))["claim_order"] for _ in range(3)]
    claims = shop.claim(gateway, begin=2, worker_id=shop.rows.worker())
    shop.lapse(*claims)
    while reclaim_jobs(gateway, batch):
        pass
    assert charges(shop, claims) == [(0, 0, 1), (0, 0, 1), (0, 0, 0)]
    assert [shop.live(each.id)["claim_order"] for each in claims[:2]] == before[:2]


def test_jobs_whose_leases_expire_at_different_times_were_still_lost_together(gateway, shop):
    shop.fill(2)
    claims = shop.claim(gateway, worker_id=shop.rows.worker(silent_for=60))
    for claim in claims:
        shop.lapse(claim)
        assert len(reclaim_jobs(gateway, 10)) == 1
    assert charges(shop, claims) == [(0, 0, 1)] * 2


def test_jobs_that_are_lost_in_different_workers_are_each_charged(gateway, shop):
    claims = [shop.claim(gateway, 1, worker_id=shop.rows.worker(silent_for=60))[0] for _ in (shop.job(), shop.job())]
    shop.lapse(*claims)
    reclaim_jobs(gateway, 10)
    assert charges(shop, claims) == [(1, 1, 1)] * 2


def test_a_stalled_job_of_a_live_worker_is_charged(gateway, shop):
    shop.fill(2)
    stalled, _ = shop.claim(gateway, worker_id=shop.rows.worker())
    shop.lapse(stalled)
    reclaim_jobs(gateway, 10)
    assert charges(shop, [stalled]) == [(1, 1, 1)]


def test_workers_that_claim_at_the_same_time_get_at_most_one_suspect_each(gateway, rival, shop):
    shop.fill(20)
    shop.rows.run("update pgbroker.job set lapses = 1, suspicion = 1")
    with ThreadPoolExecutor() as pool:
        found = list(pool.map(lambda each: shop.claim(each, 10), (gateway, rival)))
    assert [len(claims) for claims in found] == [1, 1]
    assert Job.objects.filter(state=JobState.RUNNING).count() == 2


def test_suspects_run_one_at_a_time_across_queues_and_pools_while_other_jobs_flow(declare, start, gate, rows):
    seen = []

    def note_running():
        seen.append(list(Job.objects.filter(suspicion=1, started_at__isnull=False).values_list("id", flat=True)))

    @declare()
    def threaded():
        gate.wait()
        note_running()

    @declare()
    async def awaited():
        await asyncio.to_thread(gate.wait)

    ordinary = declare("tests.ordinary")(note_running)
    suspects = [each.using(queue=queue).enqueue() for each in (threaded, awaited) for queue in ("a", "b", "b")]
    suspect(rows, *suspects)
    start("a,b", concurrency=3)
    gate.wait_until_arrived()
    others = [ordinary.using(queue=queue).enqueue() for queue in "aabb"]
    wait_until(lambda: all(each.status() is JobState.COMPLETED for each in others), "other jobs complete")
    gate.open()
    wait_until(lambda: not Job.objects.exists(), "the suspects complete")
    assert [len(running) for running in seen] == [1] * 7


@pytest.fixture
def isolated(declare, start, gate, rows):
    """A job that was in two crashes, claimed by a worker that is still running another job."""
    first_done, company = threading.Event(), []

    @declare()
    def ordinary():
        gate.wait()
        first_done.set()

    @declare()
    def dangerous():
        company.append((first_done.is_set(), Job.objects.filter(state=JobState.RUNNING).count()))

    ordinary.enqueue()
    worker = start(concurrency=3)
    gate.wait_until_arrived()
    handle = dangerous.using(delay=3600).enqueue()
    suspect(rows, handle, crashes=2)
    rows.run("update pgbroker.job set state = 0 where id = %s", handle.id)
    wait_until(lambda: worker.worker._suspects.is_exclusive, "it is claimed")
    return worker, handle, ordinary, company


def test_after_two_crashes_a_suspect_runs_alone(isolated, gate):
    _, _, ordinary, company = isolated
    ordinary.enqueue()
    gate.open()
    wait_until(lambda: not Job.objects.exists(), "all complete")
    assert company == [(True, 1)]


def test_a_worker_with_a_long_job_leaves_the_suspect_for_later_and_works_on(isolated, gate, clock):
    _, handle, ordinary, company = isolated
    clock.now += 11
    wait_until(lambda: handle.status() is JobState.PENDING, "it is released")
    ordinary.enqueue()
    gate.wait_until_arrived()
    assert handle.status() is JobState.PENDING
    gate.open()
    wait_until(lambda: not Job.objects.exists(), "all complete")
    assert company == [(True, 1)]


def test_a_suspect_that_has_run_for_a_while_no_longer_holds_up_the_next(declare, start, gate, rows, clock):
    @declare()
    def long():
        gate.wait()

    suspect(rows, *(long.enqueue() for _ in range(3)))
    start(concurrency=3)
    gate.wait_until_arrived()
    clock.now += 31
    gate.wait_until_arrived()
    assert Job.objects.filter(state=JobState.RUNNING).count() == 2


def test_a_waiting_suspect_is_released_when_its_worker_drains(isolated):
    worker, handle, _, company = isolated
    worker.worker.stopping.request_drain()
    wait_until(lambda: handle.status() is JobState.PENDING, "it is released")
    assert (company, Job.objects.get(pk=handle.id).suspicion) == ([], 2)


def test_a_waiting_suspect_can_be_cancelled(isolated):
    worker, handle, ordinary, company = isolated
    cancel_jobs([handle.id], actor="alice")
    worker.worker._keeper.beat_now()
    wait_until(lambda: handle.status() is JobState.CANCELLED, "it is cancelled")
    ordinary.enqueue()
    wait_until(lambda: Job.objects.filter(state=JobState.RUNNING).count() == 2, "the worker claims again")
    assert company == []


def test_a_suspect_that_runs_to_its_end_is_cleared(declare, run_until_empty, rows):
    seen = []

    @declare(max_attempts=2)
    def failing(ctx):
        seen.append(Job.objects.get(pk=ctx.id).suspicion)
        raise ValueError

    suspect(rows, failing.enqueue(), crashes=2)
    run_until_empty()
    assert seen == [2, 0]
