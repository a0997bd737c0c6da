"""Test recovery when the connection is lost during a commit and its outcome is unknown."""

import pytest

from django_pgbroker.domain.attempt_results import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Execution, Job
from django_pgbroker.store.claim import claim_jobs
from django_pgbroker.worker.cycle import acknowledge_separately, run_cycle
from django_pgbroker.worker.options import WorkerOptions, parse_queues
from django_pgbroker.worker.recovery import recover_commit
from django_pgbroker.worker.session import open_session
from tests.messages import mentions


@pytest.fixture
def session(broker_database, noop):
    opened = open_session(WorkerOptions(parse_queues("default")))
    yield opened
    opened.end("test")


@pytest.fixture
def noop(declare):
    return declare("tests.noop")(lambda: 1)


def claim(session, batch=10):
    return claim_jobs(
        session.gateway, queue_id=session.pollers[0].queue_id, job_type_ids=list(session.directory.job_types),
        batch=batch, lease_seconds=60, worker_id=session.worker_id,
    )  # fmt: skip


def completed(claimed, **columns):
    return AttemptResult(claimed.id, claimed.lease_token, Outcome.COMPLETED, JobState.COMPLETED, **columns)


def test_recover_commit_returns_only_recorded_results(session, noop):
    handles = [noop.enqueue() for _ in range(2)]
    first, second = claim(session)
    run_cycle(session, [completed(first)], ())
    session.reconnect()
    held = {each.id: each for each in (first, second)}

    assert recover_commit(session, list(held.values()), [completed(first), completed(second)]) == {first.id}

    assert {handle.status() for handle in handles} == {JobState.COMPLETED, JobState.RUNNING}
    assert Execution.objects.count() == 1


def test_claims_worker_never_received_are_released_without_using_attempt(session, noop):
    handles = [noop.enqueue() for _ in range(3)]
    received, *missed = claim(session)
    session.reconnect()

    assert recover_commit(session, [received], []) == set()

    assert Job.objects.get(pk=received.id).state == JobState.RUNNING
    released = Job.objects.filter(pk__in=[each.id for each in missed])
    assert set(released.values_list("state", "attempt")) == {(JobState.PENDING, 0)}
    assert Execution.objects.count() == 0
    assert len(handles) == 3


def test_the_claims_of_another_worker_are_not_touched(session, noop):
    noop.enqueue()
    other = open_session(session.options)
    [theirs] = claim(other)
    recover_commit(session, [], [])
    assert Job.objects.get(pk=theirs.id).state == JobState.RUNNING
    other.end("test")


def test_unstorable_result_is_dropped_without_affecting_rest_of_batch(session, noop, caplog):
    handles = [noop.enqueue() for _ in range(5)]
    claims = claim(session)
    results = [completed(each, result='"fine"') for each in claims]
    results[2] = completed(claims[2], result='{"no": json')

    report = acknowledge_separately(session, results)

    assert report.acknowledged.stale == report.acknowledged.busy == frozenset()
    assert {handle.status() for handle in handles} == {JobState.COMPLETED}
    by_id = {handle.id: handle for handle in handles}
    assert [by_id[each.id].result() for each in (*claims[:2], *claims[3:])] == ["fine"] * 4
    assert mentions(Execution.objects.get(job_id=claims[2].id).reason, "22P02")
    assert "verdict.not_stored" in caplog.text
