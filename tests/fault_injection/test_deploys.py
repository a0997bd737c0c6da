"""Repeated rolling deploys under load, in which old workers stop while new ones start."""

import signal
from itertools import cycle

import pytest

from django_pgbroker.domain.states import Outcome
from tests.fault_injection import jobs
from tests.fault_injection.harness import DrillHarness
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import ManageProcess

pytestmark = pytest.mark.slow

#: Longer than the drain, so that many of these jobs are interrupted.
LONG_MILLISECONDS = 700


@pytest.fixture
def harness(harness: DrillHarness) -> DrillHarness:
    """Use the default lease, so that none expires by accident on a busy machine."""
    harness.settings = {"LEASE_SECONDS": 60, "HEARTBEAT_SECONDS": 12, "DRAIN_SECONDS": 0.3}
    return harness


def restart(harness: DrillHarness, old: ManageProcess, lengths: "cycle[int]") -> ManageProcess:
    new = harness.start_worker("--concurrency", "4")
    new.wait_until_ready()
    harness.job_ids += [jobs.work.enqueue(milliseconds=next(lengths)).id for _ in range(60)]
    old.send(signal.SIGTERM)
    assert old.wait(30) == 0, old.output
    return new


@pytest.mark.parametrize("restarts", [2, pytest.param(20, marks=pytest.mark.drill)])
def test_rolling_restarts_under_load_cost_no_attempt_and_lose_nothing(harness, restarts):
    lengths = cycle([LONG_MILLISECONDS] + [5] * 14)
    harness.job_ids += [jobs.work.enqueue(milliseconds=next(lengths)).id for _ in range(120)]
    workers = [harness.start_worker("--concurrency", "4") for _ in range(2)]
    for worker in workers:
        worker.wait_until_ready()
    harness.job_ids.append(jobs.work.using(priority=100).enqueue(gate="deployed").id)
    begun = "select 1 from effect where job_id = %s"
    wait_until(lambda: harness.one(begun, harness.job_ids[-1]), "a job runs that is certain to be interrupted")
    for number in range(restarts):
        workers = [workers[1], restart(harness, workers[0], lengths)]
        if number == 1:  # Both original workers have stopped.
            harness.run("insert into gate values ('deployed')")
    harness.finish(120)
    harness.check()
    assert harness.one("select count(*) from pgbroker.archived_job where state = 10 and attempt = 1") == len(
        harness.job_ids
    )
    assert harness.one("select sum(deaths) from pgbroker.archived_job") == 0
    by_outcome = "select coalesce((select count(*) from pgbroker.execution where outcome = %s), 0)"
    interruptions = harness.one(by_outcome, Outcome.INTERRUPTED)
    assert harness.one("select count(*) from pgbroker.execution") == len(harness.job_ids) + interruptions
    assert harness.one("select sum(interruptions) from pgbroker.archived_job") == interruptions
    assert interruptions > 0, "the drill has a point only where some were interrupted"
