"""The history check that runs after each scenario detects every kind of fault."""

import pytest

from django_pgbroker.domain.states import Outcome
from tests.factories import ArchivedJobFactory, ExecutionFactory, JobFactory, JobPayloadFactory
from tests.worker_processes.history import check_history


def ran(rows, job_id, token):
    rows.run("insert into effect (job_id, lease_token, process_id, what) values (%s, %s, 1, 'done')", job_id, token)


@pytest.fixture
def good(tracker, rows):
    """A job that was lost once, failed once and then completed."""
    job = ArchivedJobFactory(id=1_000)
    for token, outcome in enumerate([Outcome.LOST, Outcome.FAILED, Outcome.COMPLETED], start=10):
        ExecutionFactory(job_id=1_000, lease_token=token, outcome=outcome)
        ran(rows, 1_000, token)
    return job


def test_consistent_history_passes(good, rows):
    waiting, running = JobFactory(), JobFactory(running=True)
    ran(rows, running.id, running.lease_token)
    check_history([good.id, waiting.id, running.id])


def test_missing_job_is_detected(good):
    with pytest.raises(AssertionError, match="job 7 is in 0 places instead of one"):
        check_history([1_000, 7])


def test_job_that_is_both_live_and_archived_is_detected(good):
    live = JobFactory()
    ArchivedJobFactory(id=live.id)
    with pytest.raises(AssertionError, match=f"job {live.id} is in 2 places instead of one"):
        check_history([good.id, live.id])


def test_orphaned_payload_is_detected(good):
    JobPayloadFactory(job=None, job_id=99)
    with pytest.raises(AssertionError, match="the payload of job 99 was left behind"):
        check_history([1_000])


def test_job_completed_twice_is_detected(good):
    ExecutionFactory(job_id=1_000, lease_token=14, outcome=Outcome.COMPLETED)
    with pytest.raises(AssertionError, match="job 1000 completed 2 times\njob 1000 ran again after it was completed"):
        check_history([1_000])


def test_claim_recorded_twice_is_detected(good):
    ExecutionFactory(job_id=1_000, lease_token=11, outcome=Outcome.FAILED)
    with pytest.raises(AssertionError, match=r"claim \(1000, 11\) was recorded 2 times"):
        check_history([1_000])


def test_run_without_an_execution_is_detected(good, rows):
    ran(rows, 1_000, 15)
    with pytest.raises(AssertionError, match="job 1000 ran under token 15, which no execution knows"):
        check_history([1_000])


def test_completed_job_without_an_execution_is_detected(tracker):
    ArchivedJobFactory(id=1_000)
    with pytest.raises(AssertionError, match="job 1000 is completed without an execution that says so"):
        check_history([1_000])


def test_completed_execution_of_a_live_job_is_detected(tracker):
    live = JobFactory()
    ExecutionFactory(job_id=live.id, outcome=Outcome.COMPLETED)
    with pytest.raises(AssertionError, match=f"job {live.id} completed in its history but not in the archive"):
        check_history([live.id])
