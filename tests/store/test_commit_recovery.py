"""Test commit recovery after the connection is lost during a poll cycle."""

import psycopg
import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.leases import reclaim_jobs
from django_pgbroker.worker.cycle import run_cycle
from django_pgbroker.worker.fetching.poller import QueuePoller
from django_pgbroker.worker.recovery import recover_commit
from tests.store.jobs import completed, result


def disconnect(job_rows, session):
    """Terminate the worker's connection from another session."""
    assert job_rows.rows.one("select pg_terminate_backend(%s::int, 10000)", session.gateway.connection.info.backend_pid)


def make_poll(job_rows, batch):
    return QueuePoller("default", 1, job_rows.queue, 0.05, 5.0, job_type_ids=f"{{{job_rows.job_type}}}").poll(
        batch, 0.0
    )


def test_unconfirmed_commit_is_detected_and_its_claims_are_released(session, job_rows):
    job_rows.fill(6)
    done, failed, running = job_rows.claim(session.gateway, 3, worker_id=session.worker_id)
    results = [completed(done), result(failed, Outcome.FAILED, JobState.SCHEDULED)]
    granted = run_cycle(session, results, [make_poll(job_rows, 2)]).found[0].claims  # the worker never receives these
    disconnect(job_rows, session)
    session.reconnect()

    held = {claim.id: claim for claim in (done, failed, running)}
    assert recover_commit(session, list(held.values()), results) == {done.id, failed.id}

    assert job_rows.rows.state_of(running.id) is JobState.RUNNING
    for claim in granted:
        row = job_rows.live(claim.id)
        assert (row["state"], row["attempt"], row["deaths"], row["worker_id"]) == (JobState.PENDING, 0, 0, None)
        assert job_rows.executions(claim.id) == []
    again = job_rows.claim(session.gateway, 10, worker_id=session.worker_id)
    assert {claim.id for claim in granted} < {claim.id for claim in again}


def test_cycle_interrupted_before_commit_can_be_resent(session, job_rows, gate):
    job_rows.fill(3)
    claim, other = job_rows.claim(session.gateway, 2, worker_id=session.worker_id)
    results = [completed(claim)]
    with gate.held(session.gateway, lambda: run_cycle(session, results, [make_poll(job_rows, 1)])) as future:
        disconnect(job_rows, session)
    with pytest.raises(psycopg.OperationalError):
        future.result()
    session.reconnect()

    assert recover_commit(session, [claim, other], results) == set()

    assert job_rows.rows.one("select count(*) from pgbroker.job where state = 1") == 2
    assert not any(run_cycle(session, results, []).acknowledged)
    assert job_rows.rows.state_of(claim.id) is JobState.COMPLETED


def test_recovery_releases_nothing_when_all_claims_are_known(session, job_rows):
    job_rows.fill(2)
    claims = job_rows.claim(session.gateway, 2, worker_id=session.worker_id)
    before = job_rows.snapshot()
    assert recover_commit(session, claims, []) == set()
    assert job_rows.snapshot() == before


def test_claims_of_other_workers_are_left_alone(session, other_gateway, job_rows):
    job_rows.job()
    [claim] = job_rows.claim(other_gateway, worker_id=session.worker_id + 1)
    recover_commit(session, [], [])
    assert job_rows.live(claim.id)["lease_token"] == claim.lease_token


def test_reclaimed_job_is_not_mistaken_for_recorded_result(session, other_gateway, job_rows):
    """The execution row for the lost lease has the same token."""
    claim = job_rows.claim_one(session.gateway)
    job_rows.expire_leases(claim)
    assert len(reclaim_jobs(other_gateway, 10)) == 1
    assert recover_commit(session, [claim], [completed(claim)]) == set()
    assert run_cycle(session, [completed(claim)], []).acknowledged.stale == {claim.id}


def test_newer_claim_of_same_job_is_released_if_token_is_unknown(session, job_rows):
    """A poll cycle whose response was lost claimed the job again, with a token that the worker doesn't know."""
    job_rows.job()
    [claim] = job_rows.claim(session.gateway, worker_id=session.worker_id)
    run_cycle(session, [result(claim, Outcome.RELEASED, JobState.PENDING)], [make_poll(job_rows, 1)])
    assert job_rows.live(claim.id)["lease_token"] > claim.lease_token
    recover_commit(session, [claim], [])
    row = job_rows.live(claim.id)
    assert (row["state"], row["attempt"]) == (JobState.PENDING, 0)
