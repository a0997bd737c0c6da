"""Workers that stall without dying: frozen until their leases expire, or cut off by a network partition."""

import signal
from collections.abc import Callable

import pytest
from django.db import connection, transaction

from django_pgbroker.worker.leases import LEASES_NOT_KEPT
from tests.fault_injection import crash_points, jobs
from tests.fault_injection.harness import DrillHarness
from tests.fault_injection.proxy import Proxy
from tests.fixtures.worker_logs import CONNECTION_ERRORS, LEASE_ERRORS
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import ManageProcess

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
def harness(harness: DrillHarness) -> DrillHarness:
    """Limit prefetching, so that no worker claims the whole backlog."""
    harness.settings = {"PREFETCH_LIMIT": 10}
    return harness


def produce(harness: DrillHarness, count: int, gate: str | None = None) -> None:
    """Enqueue jobs in one transaction, so that they all become available together."""
    with transaction.atomic():
        harness.job_ids += [jobs.work.enqueue(milliseconds=20, gate=gate).id for _ in range(count)]


def stall_while_busy(harness: DrillHarness, worker: ManageProcess, count: int, stop: Callable[[], None]) -> int:
    """Enqueue jobs, and stall the worker while all its slots are busy and more jobs are pending. Return its ID."""
    worker_id = harness.one(_WORKER, worker.pid)
    wait_until(lambda: not harness.one("select count(*) from pgbroker.job"), "the previous round has finished")
    harness.run("delete from gate")
    produce(harness, count, gate="stopped")
    wait_until(lambda: harness.one(_BEGUN, worker_id) >= _SLOTS, "it works")
    stop()
    assert harness.one(_PENDING), "it is stopped in the middle of its work"
    harness.run("insert into gate values ('stopped')")
    return worker_id


def wait_until_taken_over(harness: DrillHarness, worker_id: int) -> None:
    wait_until(lambda: not harness.one(_HELD, worker_id), "all its jobs are reclaimed", 30)
    assert harness.one("select count(*) from pgbroker.execution where outcome = 6 and worker_id = %s", worker_id)


def freeze_and_thaw(harness: DrillHarness, zombie: ManageProcess, count: int) -> None:
    """Freeze a busy worker, let the others take over its jobs, then resume it."""
    worker_id = stall_while_busy(harness, zombie, count, zombie.freeze)
    try:
        wait_until_taken_over(harness, worker_id)
    finally:
        zombie.send(signal.SIGCONT)


@pytest.mark.expects_errors(*LEASE_ERRORS)
def test_outcomes_from_a_worker_frozen_past_its_leases_are_rejected(harness):
    zombie = harness.start_worker("--concurrency", "4", "--no-maintenance")
    harness.start_worker("--concurrency", "4")
    for worker in harness.processes:
        worker.wait_until_ready()

    freeze_and_thaw(harness, zombie, 300)
    harness.finish()

    harness.check()
    assert zombie.has_logged("lease.lost")


def cut_off_and_reconnect(
    harness: DrillHarness, proxy: Proxy, partitioned: ManageProcess, count: int, *, with_a_cut: bool
) -> None:
    """Stall a busy worker's traffic until the others have taken over its jobs."""
    worker_id = stall_while_busy(harness, partitioned, count, proxy.stall)
    try:
        wait_until_taken_over(harness, worker_id)
        if with_a_cut:
            proxy.cut()
    finally:
        proxy.flow()


@pytest.fixture
def proxy(harness: DrillHarness):
    made = Proxy(harness.database)
    yield made
    harness.end()
    made.close()


def start_behind_proxy(harness: DrillHarness, proxy: Proxy) -> ManageProcess:
    return harness.start_worker("--concurrency", "4", "--no-maintenance", database=proxy.database).wait_until_ready()


def has_given_up(partitioned: ManageProcess) -> bool:
    """Return whether the worker exited by itself, or was ended by its watchdog while it waited for the network."""
    return partitioned.has_logged("worker.gave_up") or partitioned.has_logged("worker.cut_off")


def restart_if_exited(harness: DrillHarness, proxy: Proxy, partitioned: ManageProcess) -> ManageProcess:
    """Replace the worker if it exited. It does so when it can't renew its leases before the network recovers."""
    wait_until(
        lambda: has_given_up(partitioned) or harness.one(_BEATS, partitioned.pid), "it sends a heartbeat or exits", 30
    )
    if not has_given_up(partitioned):
        return partitioned
    assert partitioned.wait(30) == LEASES_NOT_KEPT
    return start_behind_proxy(harness, proxy)


@pytest.mark.expects_errors(*CONNECTION_ERRORS, *LEASE_ERRORS)
def test_partitioned_worker_loses_its_jobs_and_then_exits_or_continues(harness, proxy):
    partitioned = start_behind_proxy(harness, proxy)
    healthy = harness.start_worker("--concurrency", "4").wait_until_ready()

    cut_off_and_reconnect(harness, proxy, partitioned, 300, with_a_cut=False)
    wait_until(
        lambda: partitioned.has_logged("lease.lost") or has_given_up(partitioned), "it loses its leases or exits"
    )
    partitioned = restart_if_exited(harness, proxy, partitioned)
    cut_off_and_reconnect(harness, proxy, partitioned, 300, with_a_cut=True)
    partitioned = restart_if_exited(harness, proxy, partitioned)
    healthy.send(signal.SIGTERM)
    assert healthy.wait(30) == 0
    produce(harness, 20)
    harness.finish()

    harness.check()
    assert harness.one("select count(*) from effect where process_id = %s and what = 'done'", partitioned.pid) >= 20


@pytest.mark.drill
@pytest.mark.expects_errors(*CONNECTION_ERRORS, *LEASE_ERRORS)
def test_repeated_freezes_and_partitions_under_load_lose_nothing(harness, proxy):
    zombies = [harness.start_worker("--concurrency", "4", "--no-maintenance") for _ in range(2)]
    harness.start_worker("--concurrency", "4")
    for worker in harness.processes:
        worker.wait_until_ready()
    partitioned = start_behind_proxy(harness, proxy)
    for iteration in range(6):
        freeze_and_thaw(harness, zombies[iteration % 2], 300)
        cut_off_and_reconnect(harness, proxy, partitioned, 300, with_a_cut=bool(iteration % 2))
        partitioned = restart_if_exited(harness, proxy, partitioned)
    harness.finish(180)
    harness.check()


@pytest.mark.drill
@pytest.mark.expects_errors(*LEASE_ERRORS)
def test_jobs_of_a_worker_frozen_mid_transaction_are_taken_over_within_a_minute(harness):
    """The server treats an unfinished pipeline as active, so only transaction_timeout ends it."""
    if connection.pg_version < 170_000:
        pytest.skip("transaction_timeout came with PostgreSQL 17; before, the rows stay locked until it goes on")
    zombie = harness.start_worker(
        "--concurrency", "4", "--no-maintenance", crash=f"{crash_points.ACKNOWLEDGING}:1:STOP"
    )
    harness.start_worker("--concurrency", "4")
    for worker in harness.processes:
        worker.wait_until_ready()
    produce(harness, 300)
    wait_until(lambda: harness.one("select count(*) from pgbroker.job") < 40, "the other worker does its part")
    worker_id = harness.one(_WORKER, zombie.pid)
    wait_until(lambda: not harness.one(_HELD, worker_id), "others have taken them over", 60)
    zombie.send(signal.SIGCONT)
    harness.finish()
    harness.check()
