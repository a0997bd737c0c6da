"""Workers that stall without dying: frozen until their leases expire, or cut off by a network partition."""

import signal
from collections.abc import Callable

import pytest
from django.db import connection, transaction

from django_pgbroker.worker.leases import LEASES_NOT_KEPT
from tests.drills import crash_points, jobs
from tests.drills.crew import Crew
from tests.drills.proxy import Proxy
from tests.maintenance.waiting import wait_until
from tests.scenarios.processes import ManageProcess

pytestmark = pytest.mark.slow

_HELD = "select count(*) from pgbroker.job where state = 1 and worker_id = %s"

#: Counts the worker's jobs whose handler is running or has just finished.
_BEGUN = """
    select count(distinct job.id) from effect join pgbroker.job using (lease_token)
    where what = 'begun' and state = 1 and worker_id = %s
"""

_PENDING = "select count(*) from pgbroker.job where state = 0"

_WORKER = "select id from pgbroker.worker where process_id = %s"

_BEATS = "select heartbeat_at > clock_timestamp() - interval '1 second' from pgbroker.worker where process_id = %s"

#: The concurrency of each worker that is stalled. It may also hold prefetched jobs.
_SLOTS = 4


@pytest.fixture
def crew(crew: Crew) -> Crew:
    """Limit prefetching, so that no worker claims the whole backlog."""
    crew.settings = {"PREFETCH_LIMIT": 10}
    return crew


def produce(crew: Crew, count: int, gate: str | None = None) -> None:
    """Enqueue jobs in one transaction, so that they all become available together."""
    with transaction.atomic():
        crew.job_ids += [jobs.work.enqueue(milliseconds=20, gate=gate).id for _ in range(count)]


def stop_at_work(crew: Crew, worker: ManageProcess, count: int, stop: Callable[[], None]) -> int:
    """Enqueue jobs, and stall the worker while all its slots are busy and more jobs are pending. Return its ID."""
    worker_id = crew.one(_WORKER, worker.pid)
    wait_until(lambda: not crew.one("select count(*) from pgbroker.job"), "the previous round has finished")
    crew.run("delete from gate")
    produce(crew, count, gate="stopped")
    wait_until(lambda: crew.one(_BEGUN, worker_id) >= _SLOTS, "it works")
    stop()
    assert crew.one(_PENDING), "it is stopped in the middle of its work"
    crew.run("insert into gate values ('stopped')")
    return worker_id


def wait_until_taken_over(crew: Crew, worker_id: int) -> None:
    wait_until(lambda: not crew.one(_HELD, worker_id), "its leases lapse and nothing is left to it", 30)
    assert crew.one("select count(*) from pgbroker.execution where outcome = 6 and worker_id = %s", worker_id)


def freeze_and_thaw(crew: Crew, zombie: ManageProcess, count: int) -> None:
    """Freeze a busy worker, let the others take over its jobs, then resume it."""
    worker_id = stop_at_work(crew, zombie, count, zombie.freeze)
    try:
        wait_until_taken_over(crew, worker_id)
    finally:
        zombie.send(signal.SIGCONT)


def test_outcomes_from_a_worker_frozen_past_its_leases_are_rejected(crew):
    zombie = crew.start_worker("--concurrency", "4", "--no-maintenance")
    crew.start_worker("--concurrency", "4")
    for worker in crew.processes:
        worker.wait_until_ready()

    freeze_and_thaw(crew, zombie, 300)
    crew.finish()

    crew.check()
    assert zombie.says("lease.lost")


def cut_off_and_reconnect(crew: Crew, proxy: Proxy, far: ManageProcess, count: int, *, with_a_cut: bool) -> None:
    """Stall a busy worker's traffic until the others have taken over its jobs."""
    worker_id = stop_at_work(crew, far, count, proxy.stall)
    try:
        wait_until_taken_over(crew, worker_id)
        if with_a_cut:
            proxy.cut()
    finally:
        proxy.flow()


@pytest.fixture
def proxy(crew: Crew):
    made = Proxy(crew.database)
    yield made
    crew.end()
    made.close()


def start_far(crew: Crew, proxy: Proxy) -> ManageProcess:
    return crew.start_worker("--concurrency", "4", "--no-maintenance", database=proxy.database).wait_until_ready()


def has_given_up(far: ManageProcess) -> bool:
    """Return whether the worker exited by itself, or was ended by its watchdog while it waited for the network."""
    return far.says("worker.gave_up") or far.says("worker.cut_off")


def start_again_where_it_gave_up(crew: Crew, proxy: Proxy, far: ManageProcess) -> ManageProcess:
    """Replace the worker if it exited. It does so when it can't renew its leases before the network recovers."""
    wait_until(lambda: has_given_up(far) or crew.one(_BEATS, far.pid), "it beats again or has given up", 30)
    if not has_given_up(far):
        return far
    assert far.wait(30) == LEASES_NOT_KEPT
    return start_far(crew, proxy)


@pytest.mark.extended
def test_partitioned_worker_loses_its_jobs_and_then_exits_or_continues(crew, proxy):
    far = start_far(crew, proxy)
    near = crew.start_worker("--concurrency", "4").wait_until_ready()

    cut_off_and_reconnect(crew, proxy, far, 300, with_a_cut=False)
    wait_until(lambda: far.says("lease.lost") or has_given_up(far), "what was held back is refused, if it comes at all")
    far = start_again_where_it_gave_up(crew, proxy, far)
    cut_off_and_reconnect(crew, proxy, far, 300, with_a_cut=True)
    far = start_again_where_it_gave_up(crew, proxy, far)
    near.send(signal.SIGTERM)
    assert near.wait(30) == 0
    produce(crew, 20)
    crew.finish()

    crew.check()
    assert crew.one("select count(*) from effect where process_id = %s and what = 'done'", far.pid) >= 20


@pytest.mark.drill
def test_repeated_freezes_and_partitions_under_load_lose_nothing(crew, proxy):
    zombies = [crew.start_worker("--concurrency", "4", "--no-maintenance") for _ in range(2)]
    crew.start_worker("--concurrency", "4")
    for worker in crew.processes:
        worker.wait_until_ready()
    far = start_far(crew, proxy)
    for turn in range(6):
        freeze_and_thaw(crew, zombies[turn % 2], 300)
        cut_off_and_reconnect(crew, proxy, far, 300, with_a_cut=bool(turn % 2))
        far = start_again_where_it_gave_up(crew, proxy, far)
    crew.finish(180)
    crew.check()


@pytest.mark.drill
def test_jobs_of_a_worker_frozen_mid_transaction_are_taken_over_within_a_minute(crew):
    """The server treats an unfinished pipeline as active, so only transaction_timeout ends it."""
    if connection.pg_version < 170_000:
        pytest.skip("transaction_timeout came with PostgreSQL 17; before, the rows stay locked until it goes on")
    zombie = crew.start_worker("--concurrency", "4", "--no-maintenance", crash=f"{crash_points.ACKNOWLEDGING}:1:STOP")
    crew.start_worker("--concurrency", "4")
    for worker in crew.processes:
        worker.wait_until_ready()
    produce(crew, 300)
    wait_until(lambda: crew.one("select count(*) from pgbroker.job") < 40, "the other worker does its part")
    worker_id = crew.one(_WORKER, zombie.pid)
    wait_until(lambda: not crew.one(_HELD, worker_id), "others have taken them over", 60)
    zombie.send(signal.SIGCONT)
    crew.finish()
    crew.check()
