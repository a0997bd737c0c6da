"""SIGTERM arrives while the response to a claim's COMMIT is in flight."""

import signal
from pathlib import Path

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Execution, Job
from tests.fixtures.worker_logs import LEASE_ERRORS
from tests.known_bugs.processes import start_through
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs
from tests.worker_processes.history import check_history
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = pytest.mark.slow

#: Poll so rarely that the worker sends nothing between jobs and relies on notifications.
RARE_POLLS = {"POLL_MIN_SECONDS": 60, "POLL_MAX_SECONDS": 60}


def is_pending(pid: int, number: signal.Signals) -> bool:
    """Return whether the kernel has yet to deliver this signal to the process."""
    masks = [line.split()[1] for line in Path(f"/proc/{pid}/status").read_text().splitlines() if "Pnd" in line]
    return any(int(mask, 16) >> (number - 1) & 1 for mask in masks)


@pytest.mark.parametrize("rounds", [1, pytest.param(25, marks=pytest.mark.drill)])
@pytest.mark.parametrize("answer", ["comes late", "never comes"])
def test_committed_claim_is_run_or_released_and_the_worker_exits_cleanly(tracker, proxy, rounds, answer):
    for _ in range(rounds):
        with start_through(proxy, **RARE_POLLS) as worker:
            first = tracker.enqueue(jobs.quick)
            wait_until(lambda first=first: first.status() is JobState.COMPLETED, "it works")
            held = proxy.withhold_responses("worker")
            tracker.enqueue(jobs.quick)
            wait_until(Job.objects.filter(state=JobState.RUNNING).exists, "the server has committed the claim")

            worker.send(signal.SIGTERM)
            wait_until(lambda worker=worker: not is_pending(worker.pid, signal.SIGTERM), "the signal has arrived")
            assert worker.is_alive
            for flow in held:
                if answer == "never comes":
                    flow.close()
                flow.passes.set()

            assert worker.wait(60) == 0
            assert "Traceback" not in worker.output
        assert not Job.objects.filter(state=JobState.RUNNING).exists()
        assert not Execution.objects.filter(attempt__gt=1).exists()
        assert set(Job.objects.values_list("attempt", flat=True)) <= {0}
        check_history(tracker.job_ids)
        assert tracker.count("done") == Execution.objects.count()


@pytest.mark.expects_errors(*LEASE_ERRORS)
def test_job_is_reclaimed_if_the_worker_exits_while_the_database_is_unreachable(tracker, proxy, start_process):
    """The worker can't reconnect to find out what was committed, so another worker runs the job."""
    with start_through(proxy, **RARE_POLLS, **SHORT_LEASE, DRAIN_SECONDS=0.2) as worker:
        proxy.withhold_responses("worker")
        proxy.refuse()
        handle = tracker.enqueue(jobs.quick)
        wait_until(Job.objects.filter(state=JobState.RUNNING).exists, "the server has committed the claim")
        worker.send(signal.SIGTERM)
        wait_until(lambda: not is_pending(worker.pid, signal.SIGTERM), "the signal has arrived")
        for flow in proxy.flows:
            flow.close()
        assert worker.wait(60) == 0
    assert Job.objects.filter(state=JobState.RUNNING).exists()

    start_process("--concurrency", "1")
    wait_until(lambda: handle.status() is JobState.COMPLETED, "it comes back when its lease is over")
    assert tracker.count("done") == 1
