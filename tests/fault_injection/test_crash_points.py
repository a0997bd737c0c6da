"""Workers and a reaper that are killed at each step, while jobs keep coming."""

import os
import random
import signal
from collections.abc import Callable
from contextlib import suppress

import pytest

from django_pgbroker.worker.fetching.shortcuts import Shortcut
from tests.fault_injection import crash_points, jobs
from tests.fault_injection.harness import DrillHarness
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

#: For each lost claim of one process, whether its handler had started and whether it had finished.
LOST = """
select bool_or(what = 'begun') is true, bool_or(what = 'done') is true
from pgbroker.execution as run
left join effect on effect.job_id = run.job_id and effect.lease_token = run.lease_token
where run.outcome = 6 and run.worker_id = (select id from pgbroker.worker where process_id = %s)
group by run.job_id, run.lease_token
"""


def produce_until(harness: DrillHarness, is_reached: Callable[[], object], what: str, max_jobs: int = 20_000) -> None:
    while not is_reached():
        harness.job_ids.append(jobs.work.enqueue(milliseconds=1).id)
        assert len(harness.job_ids) < max_jobs, f"not within {max_jobs} jobs: {what}"


def refill_until(harness: DrillHarness, enqueue: Callable[[], list[int]], is_reached: Callable[[], object]) -> None:
    """Call ``enqueue`` whenever no job is left."""

    def refill() -> object:
        if not harness.one("select count(*) from pgbroker.job"):
            harness.job_ids += enqueue()
        return is_reached()

    wait_until(refill, "the crashes have happened", 150)


def lost_claims(harness: DrillHarness, pid: int) -> set[tuple[bool, bool]]:
    """Return the distinct (started, finished) pairs of the claims that a dead process left behind."""
    with harness.connect() as connection:
        return set(connection.execute(LOST, [pid]).fetchall())


def test_workers_killed_at_each_step_lose_nothing_and_complete_nothing_twice(harness):
    victim = {
        point: harness.start_worker("--concurrency", "2", "--no-maintenance", crash=f"{point}:3")
        for point in crash_points.WORKER_POINTS
    }
    for worker in victim.values():
        wait_until(lambda worker=worker: worker.has_logged("worker.started"), "it is ready", 30)

    produce_until(harness, lambda: not any(worker.is_alive for worker in victim.values()), "all have died")
    left = harness.one("select count(*) from pgbroker.job where state = 1")
    harness.start_worker("--concurrency", "4").wait_until_ready()
    harness.finish()

    harness.check()
    assert left, "they left claims behind"
    assert {worker.wait() for worker in victim.values()} == {-signal.SIGKILL}
    begun, done = (True, False), (True, True)
    assert (False, False) in lost_claims(harness, victim[crash_points.CLAIMED].pid)
    assert begun in lost_claims(harness, victim[crash_points.HANDLER].pid)
    assert done in lost_claims(harness, victim[crash_points.JUDGED].pid)
    assert done in lost_claims(harness, victim[crash_points.ACKNOWLEDGING].pid)


@pytest.mark.parametrize(
    ("shortcut", "job", "count"),
    [(Shortcut.ONLY_JOB, jobs.work, 1), (Shortcut.SUCCESSORS, jobs.work_in_order, 20)],
    ids=["only_job", "successors"],
)
def test_worker_killed_after_a_shortcut_claim_loses_nothing(harness, shortcut, job, count):
    victim = harness.start_worker("--concurrency", "2", "--no-maintenance", crash=shortcut).wait_until_ready()
    refill_until(harness, lambda: [job.enqueue().id for _ in range(count)], lambda: not victim.is_alive)
    assert victim.wait() == -signal.SIGKILL

    harness.start_worker("--concurrency", "2").wait_until_ready()
    harness.finish()
    harness.check()
    assert lost_claims(harness, victim.pid) == {(False, False)}


def test_reaper_killed_before_its_commit_reclaims_nothing(harness):
    victim = harness.start_worker("--concurrency", "4", "--no-maintenance", crash=f"{crash_points.HANDLER}:1")
    wait_until(lambda: victim.has_logged("worker.started"), "it is ready", 30)
    produce_until(harness, lambda: not victim.is_alive, "it has died")
    running = harness.one("select count(*) from pgbroker.job where state = 1")
    reaper = harness.start("pgbroker_reaper", crash=f"{crash_points.SWEEPING}:1")

    assert reaper.wait(30) == -signal.SIGKILL, reaper.output
    assert harness.one("select count(*) from pgbroker.job where state = 1") == running > 0
    assert harness.one("select count(*) from pgbroker.execution where outcome = 6") == 0

    harness.start_worker("--concurrency", "4").wait_until_ready()
    harness.finish()
    harness.check()
    assert harness.one("select count(*) from pgbroker.execution where outcome = 6") == running


def test_killed_child_fails_its_job_and_an_orphaned_child_blocks_nothing(harness):
    handles = [job.enqueue() for job in (jobs.lose_a_child, jobs.leave_a_child)]
    harness.job_ids += [handle.id for handle in handles]
    workers = [harness.start_worker("--concurrency", "1") for _ in range(2)]
    try:
        harness.finish()
        assert sorted(worker.wait() for worker in workers) == [-signal.SIGKILL, 0]
        child = int(harness.one("select what from effect where what like 'child %'").split()[1])
        os.kill(child, 0)
    finally:
        for process in harness.one("select array_agg(what) from effect where what like 'child %'") or ():
            with suppress(ProcessLookupError):
                os.kill(int(process.split()[1]), signal.SIGKILL)
    harness.check()
    outcomes = "select array_agg(outcome order by lease_token) from pgbroker.execution where job_id = %s"
    killed_child_outcomes, orphan_outcomes = (harness.one(outcomes, handle.id) for handle in handles)
    # Its second claim may have been prefetched by the worker that the other job killed.
    assert killed_child_outcomes in ([2, 1], [2, 6, 1])
    assert orphan_outcomes == [6, 1]


@pytest.mark.parametrize(
    "point",
    [
        pytest.param(each, marks=() if each == crash_points.COMMITTING else pytest.mark.drill)
        for each in crash_points.WORKER_POINTS
    ],
)
def test_supervised_processes_that_crash_repeatedly_lose_nothing(harness, point):
    """Each process dies on its sixth visit to the crash point, and is restarted with a growing delay."""

    def enqueue(count: int = 10) -> list[int]:
        return [jobs.work.enqueue(milliseconds=20).id for _ in range(count)]

    harness.job_ids += enqueue(60)
    supervisor = harness.start_worker("--concurrency", "2", "--processes", "3", crash=f"{point}:6")
    # The size of a batch depends on the worker's speed, so a fixed number of jobs may cause too few visits.
    refill_until(harness, enqueue, lambda: supervisor.output.count("supervisor.worker_restarted") >= 3)
    wait_until(lambda: not harness.one("select count(*) from pgbroker.job"), "every job is finished", 150)
    supervisor.send(signal.SIGTERM)
    # A process that was waiting to be restarted counts as killed by its signal.
    assert supervisor.wait(30) in {0, 128 + signal.SIGKILL}, supervisor.output
    harness.check()


@pytest.mark.drill
@pytest.mark.parametrize("seed", range(4))
def test_thousands_of_jobs_under_workers_that_die_at_random_points(harness, seed):
    draw = random.Random(seed)
    for _ in range(8000):
        harness.job_ids.append(jobs.work.enqueue(milliseconds=draw.choice([0, 0, 0, 5])).id)
    harness.start("pgbroker_reaper")
    deaths = 0
    living = []

    def is_over() -> bool:
        nonlocal deaths, living
        alive = [worker for worker in living if worker.is_alive]
        deaths += len(living) - len(alive)
        while len(alive) < 3:
            # Every worker passes WORKER_POINTS, but it may never sweep.
            point = draw.choice(crash_points.POINTS if deaths >= 5 else crash_points.WORKER_POINTS)
            crash = f"{point}:{draw.randint(1, 8)}"
            alive.append(harness.start_worker("--concurrency", str(draw.randint(1, 8)), crash=crash))
        living = alive
        return not harness.one("select 1 from pgbroker.job where state <> 1 limit 1")

    wait_until(is_over, "all jobs are claimed", 420)
    for worker in living:
        worker.kill()
    harness.start_worker("--concurrency", "8").wait_until_ready()
    harness.finish(90)
    harness.check()
    assert deaths >= 5
