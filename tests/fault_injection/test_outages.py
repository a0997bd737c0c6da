"""PostgreSQL restarts, crashes, or has its backends terminated while producers and workers run."""

import os
import random
import signal
import time

import pytest

from tests.dev_environment.clones import Clone
from tests.fault_injection import jobs
from tests.fault_injection.harness import DrillHarness
from tests.fixtures.worker_logs import CONNECTION_ERRORS, LEASE_ERRORS
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import LONG_LEASE, SHORT_LEASE

pytestmark = pytest.mark.slow

_TERMINATE_POLLERS = """
select pg_terminate_backend(pid, 30000)
from pg_stat_activity
where datname = current_database() and application_name like 'pgbroker worker%'
"""

_TERMINATE_BACKENDS = """
select pg_terminate_backend(pid)
from pg_stat_activity
where datname = current_database() and application_name like 'pgbroker %%'
order by md5(pid::text || %s)
limit %s
"""


def stop(server: Clone, number: signal.Signals) -> None:
    """Stop the server. SIGINT is a fast shutdown. SIGQUIT is an immediate one, followed by crash recovery."""
    postmaster = server.server
    assert postmaster is not None
    os.kill(postmaster, number)
    wait_until(lambda: server.server is None, "the server is gone")


def start_at_work(harness: DrillHarness, count: int, workers: int) -> list:
    """Start producers and workers, and return the producers once jobs are completing."""
    for worker in [harness.start_worker("--concurrency", "4") for _ in range(workers)]:
        worker.wait_until_ready()
    producers = [harness.start("drill_produce", "--count", str(count), "--milliseconds", "2") for _ in range(2)]
    wait_until(lambda: harness.one("select count(*) from pgbroker.archived_job") > 20, "they work", 30)
    return producers


def finish(harness: DrillHarness, producers: list, seconds: float = 60) -> None:
    for producer in producers:
        assert producer.wait(seconds) == 0, producer.output
        assert producer.has_logged("produced everything"), producer.output
        harness.job_ids += [int(line.split()[1]) for line in producer.lines if line.startswith("job ")]
    harness.finish(seconds)
    harness.check()


@pytest.mark.expects_errors(*CONNECTION_ERRORS)
def test_fast_and_immediate_shutdowns_lose_no_confirmed_job(server_harness, server):
    server_harness.settings = LONG_LEASE  # A worker exits if an outage outlasts its leases.
    producers = start_at_work(server_harness, 200, workers=2)
    workers = [process for process in server_harness.processes if process not in producers]

    def wait_until_all_log(event: str, times: int) -> None:
        wait_until(lambda: all(worker.output.count(event) >= times for worker in workers), f"all say {event}", 30)

    for times, number in enumerate((signal.SIGINT, signal.SIGQUIT), 1):
        stop(server, number)
        wait_until_all_log("worker.database_lost", times)
        server.attach()
        wait_until_all_log("worker.database_back", times)

    finish(server_harness, producers)
    assert len(server_harness.job_ids) == 400


@pytest.mark.expects_errors(*CONNECTION_ERRORS)
def test_backends_that_are_terminated_under_load_lose_nothing(harness):
    harness.settings = {"LEASE_SECONDS": 60, "HEARTBEAT_SECONDS": 5}  # No lease may expire by accident.
    worker = harness.start_worker("--concurrency", "4")
    worker.wait_until_ready()
    cuts = 0
    while cuts < 8:
        harness.job_ids += [jobs.work.enqueue(milliseconds=2).id for _ in range(40)]
        harness.one(_TERMINATE_BACKENDS, str(cuts), 1 + cuts % 4)
        cuts += 1
    # The random choice may have missed the polling connection every time.
    wait_until(lambda: harness.one(_TERMINATE_POLLERS), "the polling connection is cut")
    harness.job_ids += [jobs.work.enqueue(milliseconds=2).id for _ in range(40)]
    harness.finish()
    harness.check()
    assert worker.has_logged("worker.database_back")
    assert harness.one("select max(attempt) from pgbroker.archived_job") == 1, "no lease was lost for it"


@pytest.mark.drill
@pytest.mark.expects_errors(*CONNECTION_ERRORS, *LEASE_ERRORS)
def test_repeated_server_restarts_under_load_lose_nothing(server_harness, server):
    draw = random.Random(1)
    producers = start_at_work(server_harness, 3000, workers=3)
    for iteration in range(8):
        stop(server, signal.SIGQUIT if iteration % 2 else signal.SIGINT)
        if iteration % 3 == 2:
            time.sleep(SHORT_LEASE["LEASE_SECONDS"] + 1)  # This outage outlasts the leases.
        server.attach()
        done = server_harness.one("select count(*) from pgbroker.archived_job")
        target = done + draw.randint(20, 400)
        wait_until(
            lambda target=target: server_harness.one("select count(*) from pgbroker.archived_job") >= target
            or not any(producer.is_alive for producer in producers),
            "they work again", 60,
        )  # fmt: skip
    finish(server_harness, producers, 240)


@pytest.mark.drill
@pytest.mark.expects_errors(*CONNECTION_ERRORS, *LEASE_ERRORS)
def test_every_kind_of_backend_is_terminated_at_random_under_thousands_of_jobs(harness):
    draw = random.Random(2)
    for _ in range(3):
        harness.start_worker("--concurrency", "4")
    for iteration in range(150):
        harness.job_ids += [jobs.work.enqueue(milliseconds=2).id for _ in range(40)]
        harness.one(_TERMINATE_BACKENDS, str(iteration), draw.randint(1, 6))
    harness.finish(180)
    harness.check()
