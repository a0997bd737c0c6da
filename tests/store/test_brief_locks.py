"""A lease renewal that ends between two statements of a poll cycle doesn't change what the cycle stores."""

from dataclasses import replace
from itertools import count

import pytest

from django_pgbroker.domain.progress import Progress, ProgressReport
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.leases import renew_leases
from django_pgbroker.store.progress import find_steps, record_step
from django_pgbroker.worker.cycle import run_cycle_safely
from tests.store.jobs import completed, result


@pytest.fixture
def claims(session, job_rows):
    job_rows.fill(2)
    return job_rows.claim(session.gateway)


@pytest.fixture(params=[False, True], ids=["careful", "optimistic"])
def is_optimistic(request):
    return request.param


@pytest.fixture(params=range(7), ids="after {} statements".format)
def acknowledge(request, session, other_gateway, claims, *, is_optimistic, monkeypatch):
    """Acknowledge as a worker does, while the first claim's lease is being renewed."""
    send, sent = session.gateway.send, count()

    def commit_and_send(name, params=None):
        if next(sent) == request.param:
            session.gateway.connection.execute("select 1").fetchall()
            other_gateway.connection.commit()
        return send(name, params)

    def acknowledge(results, reports=()):
        other_gateway.connection.execute("begin")
        renew_leases(other_gateway, claims[:1], {claims[0].id}, 600)
        monkeypatch.setattr(session.gateway, "send", commit_and_send)
        first = run_cycle_safely(session, results, (), reports=reports, is_optimistic=is_optimistic)
        other_gateway.connection.commit()
        assert first.acknowledged.busy <= {claims[0].id}
        assert not first.acknowledged.stale

        results = [each for each in results if each.job_id in first.acknowledged.busy]
        reports = [each for each in reports if each.job_id in first.progressed.busy]
        assert not any(run_cycle_safely(session, results, (), reports=reports).acknowledged)

    return acknowledge


@pytest.fixture
def keep_failures(session, job_rows):
    types = session.directory.job_types
    types[job_rows.job_type] = replace(types[job_rows.job_type], keep="failures")


@pytest.mark.usefixtures("keep_failures")
def test_a_success_leaves_no_history(job_rows, claims, acknowledge):
    acknowledge([completed(each) for each in claims])
    assert [(job_rows.rows.state_of(each.id), job_rows.executions(each.id)) for each in claims] == [(None, [])] * 2


@pytest.mark.usefixtures("keep_failures")
@pytest.mark.parametrize("failing", [0, 1])
def test_a_failure_beside_a_success_is_kept(job_rows, claims, acknowledge, failing):
    failure, success = claims[failing], claims[1 - failing]
    acknowledge([result(failure, Outcome.FAILED, JobState.DEAD), completed(success)])
    assert [job_rows.rows.state_of(each.id) for each in (failure, success)] == [JobState.DEAD, None]


def test_the_last_progress_is_archived(job_rows, claims, acknowledge):
    reports = [ProgressReport(each.id, each.lease_token, Progress(3, 3, "sent")) for each in claims]
    acknowledge([completed(each) for each in claims], reports)
    assert [job_rows.archived(each.id)["progress"] for each in claims] == [{"done": 3, "total": 3, "stage": "sent"}] * 2


def test_the_steps_of_a_success_are_deleted(session, claims, acknowledge):
    assert all(record_step(session.gateway, each.id, each.lease_token, "charge", "1") for each in claims)
    marks = [ProgressReport(each.id, each.lease_token, None) for each in claims]
    acknowledge([completed(each) for each in claims], marks)
    assert [find_steps(session.gateway, each.id) for each in claims] == [{}, {}]


@pytest.mark.expects_errors("outcome.not_stored")
@pytest.mark.parametrize("invalid", [0, 1])
def test_an_outcome_that_cannot_be_stored_loses_no_progress(session, job_rows, claims, acknowledge, invalid):
    assert all(record_step(session.gateway, each.id, each.lease_token, "charge", "1") for each in claims)
    results = [completed(each) for each in claims]
    results[invalid] = results[invalid]._replace(result='"\\u0000"')
    acknowledge(results, [ProgressReport(each.id, each.lease_token, Progress(3, 3, "sent")) for each in claims])
    assert [job_rows.archived(each.id)["progress"] for each in claims] == [{"done": 3, "total": 3, "stage": "sent"}] * 2
    assert [find_steps(session.gateway, each.id) for each in claims] == [{}, {}]
