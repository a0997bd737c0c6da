"""A worker records starts before they happen, so a reclaim knows which of its jobs have run."""

import pytest

from django_pgbroker.domain.failures.no_retry import refuse_repeat
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.registry import registry
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.leases import reclaim_jobs, record_starts
from django_pgbroker.store.workflows.dependents import process_dependency_updates
from tests.store.jobs import completed, result
from tests.store.workflow_rows import WorkflowRows
from tests.worker.handlers import declare

__all__ = ["declare"]


@pytest.fixture
def prefetch(gateway, job_rows):
    """Return a function that claims a job without starting it. It is a new job unless ``is_new`` is false."""

    def prefetch(*, is_celery=True, is_new=True, type_ids="null"):
        worker_id = job_rows.rows.worker()
        job_rows.rows.run("update pgbroker.worker set is_celery = %s where id = %s", is_celery, worker_id)
        if is_new:
            job_rows.job(max_attempts=5)
        job_rows.rows.run(f"update pgbroker.worker set at_most_once_type_ids = {type_ids} where id = %s", worker_id)
        [claim] = job_rows.claim(gateway, 1, begin=0, worker_id=worker_id)
        assert job_rows.live(claim.id)["started_at"] is None
        return claim

    return prefetch


@pytest.fixture
def at_most_once(declare):
    declare("shop.send_receipt", at_most_once=True)(lambda order_id: None)
    return registry.find("shop.send_receipt")


def reclaim(gateway, job_rows, *claims):
    job_rows.expire_leases(*claims)
    return {each.id: job_rows.rows.state_of(each.id) for each in reclaim_jobs(gateway, 10)}


def test_starts_and_successes_are_recorded_together(gateway, job_rows, prefetch):
    first, done, last, waiting = (prefetch() for _ in range(4))
    record_starts(gateway, [done], [], 60)
    started_at, before = job_rows.live(done.id)["started_at"], job_rows.live(waiting.id)

    assert record_starts(gateway, [last, first], [done], 600) == {first.id, done.id, last.id}

    changed = [job_rows.live(each.id) for each in (first, done, last)]
    assert [row["succeeded_token"] for row in changed] == [None, done.lease_token, None]
    assert all(row["started_at"] and row["lease_expires_at"] > before["lease_expires_at"] for row in changed)
    assert (changed[1]["started_at"], job_rows.live(waiting.id)) == (started_at, before)


@pytest.mark.parametrize("since", ["released", "claimed again", "completed"])
def test_a_stale_claim_records_nothing(gateway, job_rows, prefetch, since):
    stale = prefetch()
    outcome = completed(stale) if since == "completed" else result(stale, Outcome.RELEASED, JobState.PENDING)
    assert not any(acknowledge_jobs(gateway, [outcome]))
    if since == "claimed again":
        prefetch(is_new=False)
    before = job_rows.snapshot()

    assert record_starts(gateway, [stale], [], 600) == record_starts(gateway, [], [stale], 600) == set()
    assert job_rows.snapshot() == before


def test_an_earlier_success_does_not_mark_the_next_claim_of_the_same_job(gateway, job_rows, prefetch):
    first = prefetch()
    acknowledge_jobs(gateway, [result(first, Outcome.RELEASED, JobState.PENDING)])
    second = prefetch(is_new=False)

    assert record_starts(gateway, [second], [first], 60) == {second.id}
    assert job_rows.live(second.id)["succeeded_token"] is None


def test_a_locked_job_is_skipped_until_it_is_free(gateway, other_gateway, job_rows, prefetch):
    locked, free = prefetch(), prefetch()
    with other_gateway.connection.transaction():
        other_gateway.connection.execute("select from pgbroker.job where id = %s for update", [locked.id])
        assert record_starts(gateway, [locked, free], [], 60) == {free.id}

    assert job_rows.live(locked.id)["started_at"] is None
    assert record_starts(gateway, [locked], [], 60) == {locked.id}


def test_a_cancelled_job_does_not_start(gateway, job_rows, prefetch):
    cancelled, other = prefetch(), prefetch()
    job_rows.rows.run("update pgbroker.job set cancel_requested_at = now() where id = %s", cancelled.id)

    assert record_starts(gateway, [cancelled, other], [], 60) == {other.id}
    assert job_rows.live(cancelled.id)["started_at"] is None


def test_an_unstarted_job_is_requeued_and_may_still_run(gateway, job_rows, prefetch, at_most_once):
    first = prefetch()

    assert reclaim(gateway, job_rows, first) == {first.id: JobState.PENDING}

    second = prefetch(is_new=False)
    assert (second.id, second.attempt, job_rows.live(second.id)["deaths"]) == (first.id, 1, 0)
    assert refuse_repeat(second, at_most_once) is None
    assert record_starts(gateway, [second], [], 60) == {second.id}


def test_a_recorded_success_completes_and_a_started_job_is_a_dead_letter(gateway, job_rows, prefetch, at_most_once):
    done, started = prefetch(), prefetch()
    record_starts(gateway, [done], [], 60)
    record_starts(gateway, [started], [done], 60)

    assert set(reclaim(gateway, job_rows, done, started)) == {done.id, started.id}

    assert [job_rows.archived(each.id)["state"] for each in (done, started)] == [JobState.COMPLETED, JobState.DEAD]
    assert [row["outcome"] for row in job_rows.executions(started.id)] == [Outcome.LOST]


def test_a_recorded_success_releases_its_dependents(gateway, job_rows, prefetch):
    flow = WorkflowRows(job_rows.rows)
    done = prefetch()
    child = flow.child(done.id)
    record_starts(gateway, [], [done], 60)

    reclaim(gateway, job_rows, done)
    with gateway.transaction():
        process_dependency_updates(gateway, 10)

    assert flow.states(child) == [JobState.PENDING]


def test_the_success_of_an_earlier_claim_is_ignored(gateway, job_rows, prefetch, at_most_once):
    first = prefetch()
    record_starts(gateway, [], [first], 60)
    acknowledge_jobs(gateway, [result(first, Outcome.RELEASED, JobState.PENDING)])
    second = prefetch(is_new=False)
    assert job_rows.live(second.id)["succeeded_token"] == first.lease_token

    assert reclaim(gateway, job_rows, second) == {second.id: JobState.PENDING}


@pytest.mark.parametrize("is_known", [True, False])
def test_a_worker_that_lists_the_type_loses_no_unstarted_job(gateway, job_rows, prefetch, request, is_known):
    if is_known:
        request.getfixturevalue("at_most_once")
    claim = prefetch(is_celery=False, type_ids="array(select id from pgbroker.job_type)")

    assert reclaim(gateway, job_rows, claim) == {claim.id: JobState.PENDING}
    assert (job_rows.live(claim.id)["lapses"], job_rows.live(claim.id)["attempt"]) == (0, 0)


@pytest.mark.parametrize("type_ids", ["null", "'{}'"], ids=["an older release", "code without the option"])
def test_another_workers_job_is_a_dead_letter_even_if_unstarted(gateway, job_rows, prefetch, at_most_once, type_ids):
    claim = prefetch(is_celery=False, type_ids=type_ids)

    assert set(reclaim(gateway, job_rows, claim)) == {claim.id}
    assert job_rows.archived(claim.id)["state"] == JobState.DEAD


@pytest.mark.parametrize("is_celery", [True, False])
def test_a_started_job_that_may_repeat_is_retried(gateway, job_rows, prefetch, is_celery):
    claim = prefetch(is_celery=is_celery)
    record_starts(gateway, [claim], [], 60)

    assert reclaim(gateway, job_rows, claim)[claim.id] in (JobState.PENDING, JobState.SCHEDULED)
    assert [row["outcome"] for row in job_rows.executions(claim.id)] == [Outcome.LOST]


def test_a_job_that_starts_after_a_reclaim_has_read_it_keeps_its_lease(
    gateway, other_gateway, job_rows, prefetch, at_most_once
):
    claim = prefetch()
    job_rows.expire_leases(claim)
    seen = []

    def start_meanwhile(job):
        seen.append((job.has_begun, record_starts(other_gateway, [claim], [], 600)))
        return job

    assert reclaim_jobs(gateway, 10, review=start_meanwhile) == []
    assert seen == [(False, {claim.id})]
    assert not any(acknowledge_jobs(other_gateway, [completed(claim)]))


def test_a_job_that_starts_during_the_reclaims_update_keeps_its_lease(gateway, other_gateway, job_rows, prefetch, gate):
    claim = prefetch()
    job_rows.expire_leases(claim)
    released = [result(claim, Outcome.RELEASED, JobState.PENDING)]
    with gate.held(gateway, lambda: acknowledge_jobs(gateway, released, only_expired=True)) as future:
        assert record_starts(other_gateway, [claim], [], 600) == {claim.id}

    assert future.result().busy == {claim.id}
    assert not any(acknowledge_jobs(other_gateway, [completed(claim)]))


def test_a_job_that_is_reclaimed_first_does_not_start(gateway, other_gateway, job_rows, prefetch):
    claim = prefetch()
    assert reclaim(other_gateway, job_rows, claim) == {claim.id: JobState.PENDING}

    assert record_starts(gateway, [claim], [], 600) == set()
    assert job_rows.live(claim.id)["started_at"] is None


def test_a_task_that_may_repeat_is_a_suspect_even_without_a_recorded_start(gateway, job_rows, prefetch, declare):
    declare("shop.send_receipt")(lambda order_id: None)
    claim = prefetch()

    assert reclaim(gateway, job_rows, claim) == {claim.id: JobState.PENDING}
    assert job_rows.rows.one("select outcome from pgbroker.execution") == Outcome.LOST
