"""Fencing, races and commit recovery of jobs that complete without history."""

from dataclasses import replace

import pytest
from django.db import transaction

from django_pgbroker import cancel_job
from django_pgbroker.domain.states import JobState
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.leases import reclaim_jobs
from django_pgbroker.store.personal_data.holds import place_hold
from django_pgbroker.worker.cycle import run_cycle
from django_pgbroker.worker.recovery import recover_commit
from tests.store.jobs import completed
from tests.store.test_races import add_child


@pytest.fixture
def claim(session, job_rows):
    types = session.directory.job_types
    types[job_rows.job_type] = replace(types[job_rows.job_type], keep="failures")
    return job_rows.claim_one(session.gateway)


def complete(session, claim):
    return run_cycle(session, [completed(claim)], ()).acknowledged


def test_a_stale_token_changes_nothing(session, job_rows, claim):
    before = job_rows.snapshot()
    assert complete(session, claim._replace(lease_token=1)).stale == {claim.id}
    assert job_rows.snapshot() == before


def test_a_requested_cancellation_is_kept(session, job_rows, claim):
    cancel_job(claim.id, actor="test")
    complete(session, claim)
    assert job_rows.rows.state_of(claim.id) is JobState.CANCELLED


def test_a_legal_hold_keeps_the_job(session, job_rows, claim):
    job_rows.rows.run(
        "insert into pgbroker.legal_hold (tenant_id, placed_by, reason) values (%s, '', '')", claim.tenant_id
    )
    complete(session, claim)
    assert job_rows.rows.state_of(claim.id) is JobState.COMPLETED


def test_another_tenants_hold_does_not_keep_the_job(session, job_rows, claim):
    job_rows.rows.run(
        "insert into pgbroker.legal_hold (tenant_id, placed_by, reason) values (%s, '', '')", claim.tenant_id + 1
    )
    complete(session, claim)
    assert job_rows.rows.one("select count(*) from pgbroker.archived_job") == 0


def test_a_hold_that_is_being_placed_keeps_the_job_without_blocking(session, job_rows, claim):
    with transaction.atomic():
        place_hold(CallerGateway(), claim.tenant_id, "ops", "case 7")
        complete(session, claim)
    assert job_rows.rows.state_of(claim.id) is JobState.COMPLETED


def test_a_probe_is_kept_for_its_breaker(session, job_rows, claim):
    job_rows.rows.run(
        "insert into pgbroker.breaker (name, queue_id, failure_count, failure_share, window_seconds, open_seconds,"
        " probe_count, state, probe_ids) values ('queue:default', %s, 5, 0.5, 60, 60, 1, 2, %s)",
        job_rows.queue, [claim.id],
    )  # fmt: skip
    complete(session, claim)
    assert job_rows.rows.state_of(claim.id) is JobState.COMPLETED


@pytest.mark.parametrize("before", ["lock_outcomes", "omit_history", "acknowledge_jobs", "release_dependents"])
def test_a_dependency_that_commits_during_the_cycle_is_released(
    session, other_gateway, job_rows, claim, monkeypatch, *, before
):
    other_gateway.connection.execute("begin")
    other_gateway.connection.execute("select from pgbroker.job where id = %s for key share", [claim.id])
    child = add_child(job_rows, claim.id, gateway=other_gateway)
    send = session.gateway.send

    def send_and_wait(name, params=None):
        if name == before:
            session.gateway.connection.execute("select 1").fetchall()
            other_gateway.connection.commit()
        return send(name, params)

    monkeypatch.setattr(session.gateway, "send", send_and_wait)
    if complete(session, claim).busy:
        complete(session, claim)
    assert (job_rows.rows.state_of(claim.id), job_rows.rows.state_of(child)) == (JobState.COMPLETED, JobState.PENDING)


def test_commit_recovery_recognizes_a_deleted_success(session, job_rows, claim):
    assert recover_commit(session, [claim], [completed(claim)]) == set()
    assert not any(complete(session, claim))
    assert job_rows.rows.state_of(claim.id) is None
    assert recover_commit(session, [claim], [completed(claim)]) == {claim.id}


def test_commit_recovery_does_not_credit_another_workers_success(session, other_gateway, job_rows, claim):
    job_rows.expire_leases(claim)
    reclaim_jobs(other_gateway, 10)
    job_rows.rows.run("update pgbroker.job set state = 0")
    complete(session, *job_rows.claim(other_gateway))
    assert recover_commit(session, [claim], [completed(claim)]) == set()
