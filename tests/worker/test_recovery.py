"""Test recovery when the connection is lost during a commit and its outcome is unknown."""

from contextlib import closing

import pytest

from django_pgbroker import CircuitBreaker, ResultNotStored
from django_pgbroker.domain.attempt_results import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Execution, Job, Worker
from django_pgbroker.store.claim import claim_jobs
from django_pgbroker.worker.cycle import acknowledge_separately, run_cycle
from django_pgbroker.worker.options import WorkerOptions, parse_queues
from django_pgbroker.worker.recovery import recover_commit
from django_pgbroker.worker.session import Session, open_session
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
    assert "outcome.not_stored" in caplog.text


def test_a_worker_completes_a_job_whose_result_the_database_rejects(declare, rows, run_until_empty):
    runs = []
    echo = declare("tests.echo")(lambda value: runs.append(value) or value)
    handles = [echo.enqueue(value=value) for value in (1, 2, "three", 4, 5)]
    rows.run("alter table pgbroker.archived_job add constraint numbers check (result::text::int > 0)")
    try:
        assert run_until_empty(concurrency=1) == 0
    finally:
        rows.run("alter table pgbroker.archived_job drop constraint numbers")

    assert sorted(runs, key=str) == [1, 2, 4, 5, "three"]
    assert {handle.status() for handle in handles} == {JobState.COMPLETED}
    with pytest.raises(ResultNotStored):
        handles.pop(2).result()
    assert [handle.result() for handle in handles] == [1, 2, 4, 5]


def test_a_connection_lost_in_the_last_check_does_not_end_until_empty_early(noop, rows, run_until_empty, monkeypatch):
    check, handles = Session.has_unfinished_work, []

    def cut_once(session):
        if not handles:
            handles.append(noop.enqueue())
            rows.run("select pg_terminate_backend(%s, 60000)", session.gateway.process_id)
        return check(session)

    monkeypatch.setattr(Session, "has_unfinished_work", cut_once)

    assert run_until_empty() == 0
    assert [handle.status() for handle in handles] == [JobState.COMPLETED]


@pytest.mark.parametrize("has_breaker_changed", [False, True])
def test_a_worker_registers_again_only_if_its_breakers_keep_their_ids(declare, rows, has_breaker_changed):
    declare("tests.guarded", breaker=CircuitBreaker(failures=3))(lambda: None)
    with closing(open_session(WorkerOptions(parse_queues("default")))) as session:
        rows.run("delete from pgbroker.worker")
        if has_breaker_changed:
            rows.run("truncate pgbroker.breaker cascade")

        assert session.ensure_registered(session.gateway) is not has_breaker_changed
        assert Worker.objects.exists() is not has_breaker_changed
