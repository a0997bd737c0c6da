"""Test races on one job: reclaiming, claiming, promoting and adding dependencies during an acknowledgement."""

import pytest

from django_pgbroker.domain.attempt_results import decide_after_loss
from django_pgbroker.domain.records import AttemptResult, ExpiredLease
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.leases import reclaim_jobs, renew_leases
from django_pgbroker.store.waiting_jobs import expire_jobs, promote_jobs
from django_pgbroker.store.workflows.dependents import (
    process_dependency_updates_of,
    read_released,
    send_release_dependents,
)
from tests.store.jobs import completed, result


def find_expired(gateway):
    return [
        decide_after_loss(ExpiredLease(*row), 5.0)
        for row in gateway.fetch("find_expired_leases", {"batch": 10, "grace": 0.0})
    ]


def test_job_completed_between_reclaim_search_and_update_stays_completed(gateway, other_gateway, job_rows):
    """B039: the reclaimer finds the job, then its worker finishes it."""
    claim = job_rows.claim_one(other_gateway)
    job_rows.expire_leases(claim)
    found = find_expired(gateway)
    assert [each.job_id for each in found] == [claim.id]

    assert not any(acknowledge_jobs(other_gateway, [completed(claim, result='"done"')]))
    before = job_rows.snapshot()

    assert acknowledge_jobs(gateway, found, only_expired=True).stale == {claim.id}
    assert job_rows.snapshot() == before
    assert job_rows.archived(claim.id)["deaths"] == 0


def test_job_completed_during_reclaim_update_stays_completed(gateway, other_gateway, job_rows, gate):
    """B039 within one statement, whose snapshot still shows the job as running with an expired lease."""
    claim = job_rows.claim_one(other_gateway)
    job_rows.expire_leases(claim)
    found = find_expired(other_gateway)
    with gate.held(gateway, lambda: acknowledge_jobs(gateway, found, only_expired=True)) as future:
        assert not any(acknowledge_jobs(other_gateway, [completed(claim)]))
        before = job_rows.snapshot()
    report = future.result()
    assert claim.id in report.busy | report.stale  # busy if the snapshot still had the row; a retry finds it stale
    assert job_rows.snapshot() == before
    assert [row["outcome"] for row in job_rows.executions(claim.id)] == [Outcome.COMPLETED]


def test_job_renewed_during_reclaim_update_keeps_its_lease(gateway, other_gateway, job_rows, gate):
    claim = job_rows.claim_one(other_gateway)
    job_rows.expire_leases(claim)
    found = find_expired(other_gateway)
    with gate.held(gateway, lambda: acknowledge_jobs(gateway, found, only_expired=True)) as future:
        assert not any(renew_leases(other_gateway, [claim], {claim.id}, 600))
    assert future.result().busy == {claim.id}
    assert job_rows.rows.state_of(claim.id) is JobState.RUNNING
    assert not any(acknowledge_jobs(other_gateway, [completed(claim)]))


def test_job_claimed_again_during_reclaim_update_keeps_new_claim(gateway, other_gateway, job_rows, gate):
    first = job_rows.claim_one(other_gateway, max_attempts=5)
    job_rows.expire_leases(first)
    found = find_expired(other_gateway)
    with gate.held(gateway, lambda: acknowledge_jobs(gateway, found, only_expired=True)) as future:
        assert not any(acknowledge_jobs(other_gateway, [result(first, Outcome.FAILED, JobState.PENDING)]))
        [second] = job_rows.claim(other_gateway, worker_id=2)
        before = job_rows.snapshot()
    report = future.result()
    assert first.id in report.busy | report.stale
    assert job_rows.snapshot() == before
    assert (second.attempt, job_rows.live(second.id)["worker_id"]) == (2, 2)
    assert not any(acknowledge_jobs(other_gateway, [completed(second)]))


def test_concurrent_reclaimers_reclaim_job_once(gateway, other_gateway, job_rows, gate):
    claim = job_rows.claim_one(other_gateway)
    job_rows.expire_leases(claim)
    with gate.held(gateway, lambda: reclaim_jobs(gateway, 10)) as future:
        assert [each.id for each in reclaim_jobs(other_gateway, 10)] == [claim.id]
    assert future.result() == []
    assert [row["outcome"] for row in job_rows.executions(claim.id)] == [Outcome.LOST]
    assert (job_rows.live(claim.id)["deaths"], job_rows.live(claim.id)["attempt"]) == (1, 1)


def test_slow_workers_result_is_stale_after_reclaim(gateway, other_gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    job_rows.expire_leases(claim)
    assert [each.id for each in reclaim_jobs(other_gateway, 10)] == [claim.id]
    before = job_rows.snapshot()

    assert acknowledge_jobs(gateway, [completed(claim)]).stale == {claim.id}
    assert renew_leases(gateway, [claim], {claim.id}, 60).stale == {claim.id}
    assert acknowledge_jobs(gateway, [AttemptResult(*claim[:2], Outcome.RELEASED, JobState.PENDING)]).stale == {
        claim.id
    }
    assert job_rows.snapshot() == before


def test_job_with_expired_lease_can_complete_until_reclaimed(gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    job_rows.expire_leases(claim)
    assert not any(acknowledge_jobs(gateway, [completed(claim)]))
    assert job_rows.rows.state_of(claim.id) is JobState.COMPLETED


def test_only_expired_leases_are_reclaimed(gateway, other_gateway, job_rows):
    job_rows.fill(2)
    kept, expired = job_rows.claim(other_gateway)
    job_rows.expire_leases(expired)
    as_if_expired = [
        decide_after_loss(ExpiredLease(each.id, each.lease_token, 1, 3, True, 1, "default", "shop.send"), 5.0)
        for each in (kept, expired)
    ]
    assert acknowledge_jobs(gateway, as_if_expired, only_expired=True).busy == {kept.id}
    assert job_rows.rows.state_of(kept.id) is JobState.RUNNING


# Claims and promotions


def test_concurrent_claims_get_different_jobs(gateway, other_gateway, job_rows, gate):
    job_rows.fill(3)
    with gate.held(gateway, lambda: job_rows.claim(gateway, 3)) as future:
        taken = job_rows.claim(other_gateway, 2)
        assert len(taken) == 2
    left = future.result()
    assert {claim.id for claim in left}.isdisjoint({claim.id for claim in taken})
    assert job_rows.rows.one("select count(*) from pgbroker.job where state = 1 and attempt = 1") == len(taken) + len(
        left
    )


def test_job_expired_during_claim_is_not_claimed(gateway, other_gateway, job_rows, gate):
    job_id = job_rows.job(expires_in=60)
    with gate.held(gateway, lambda: job_rows.claim(gateway)) as future:
        job_rows.rows.run("update pgbroker.job set expires_at = now() - interval '1 s'")
        assert expire_jobs(other_gateway, 10) == [job_id]
    assert future.result() == []
    assert job_rows.rows.state_of(job_id) is JobState.EXPIRED


def test_concurrent_promotions_move_each_job_once(gateway, other_gateway, job_rows, gate):
    for _ in range(4):
        job_rows.job(JobState.SCHEDULED)
    with gate.held(gateway, lambda: promote_jobs(gateway, job_rows.queue, 10)) as future:
        assert promote_jobs(other_gateway, job_rows.queue, 3).moved == 3
    assert future.result().moved <= 1
    assert promote_jobs(other_gateway, job_rows.queue, 10).moved + future.result().moved == 1
    assert job_rows.rows.one("select count(*) from pgbroker.job where state = 0") == 4


# Dependencies


def add_child(job_rows, *parents, gateway=None):
    """Insert a blocked job that depends on ``parents``, as enqueue would."""
    connection = (gateway or job_rows.rows.gateway).connection
    child = connection.execute(
        "insert into pgbroker.job ("
        "tenant_id, queue_id, job_type_id, state, created_at, available_at, claim_order, unmet)"
        " select tenant_id, queue_id, job_type_id, 3, now(), now(), now(), %s from pgbroker.job where id = %s"
        " returning id",
        [len(parents), parents[0]],
    ).fetchone()[0]
    for parent in parents:
        connection.execute(
            "insert into pgbroker.job_dependency (job_id, depends_on_job_id) values (%s, %s)", [child, parent]
        )
    return child


def release(gateway, *ids):
    return list(read_released(send_release_dependents(gateway, sorted(ids))).queues)


def test_dependency_committed_during_acknowledge_is_released(gateway, other_gateway, job_rows, gate):
    """If the release were part of the acknowledge statement, the child would stay blocked forever."""
    parent = job_rows.claim_one(gateway)
    job_rows.expire_leases(parent)  # makes the statement read the clock, where it can be paused
    other_gateway.connection.execute("begin")
    other_gateway.connection.execute("select from pgbroker.job where id = %s for key share", [parent.id])
    child = add_child(job_rows, parent.id, gateway=other_gateway)
    gateway.connection.execute("begin")
    with gate.held(gateway, lambda: acknowledge_jobs(gateway, [completed(parent)], only_expired=True)) as future:
        other_gateway.connection.execute("commit")
    assert not any(future.result())
    assert release(gateway, parent.id) == ["default"]
    gateway.connection.execute("commit")

    assert job_rows.rows.state_of(parent.id) is JobState.COMPLETED
    assert job_rows.live(child)["unmet"] == 0
    assert job_rows.rows.state_of(child) is JobState.PENDING


def test_a_child_of_two_parents_waits_for_both_and_counts_each_once(gateway, job_rows):
    job_rows.fill(2)
    first, second = job_rows.claim(gateway)
    child = add_child(job_rows, first.id, second.id)
    acknowledge_jobs(gateway, [completed(first)])
    assert release(gateway, first.id) == []
    assert release(gateway, first.id) == []
    assert (job_rows.live(child)["unmet"], job_rows.rows.state_of(child)) == (1, JobState.BLOCKED)

    acknowledge_jobs(gateway, [completed(second)])
    assert release(gateway, second.id) == ["default"]
    assert release(gateway, first.id, second.id) == []
    assert (job_rows.live(child)["unmet"], job_rows.rows.state_of(child)) == (0, JobState.PENDING)


def test_two_parents_finishing_in_one_batch_both_count(gateway, job_rows):
    job_rows.fill(2)
    claims = job_rows.claim(gateway)
    child = add_child(job_rows, *(claim.id for claim in claims))
    acknowledge_jobs(gateway, [completed(claim) for claim in claims])
    release(gateway, *(claim.id for claim in claims))
    assert (job_rows.live(child)["unmet"], job_rows.rows.state_of(child)) == (0, JobState.PENDING)


def test_two_parents_finishing_concurrently_unblock_child(gateway, other_gateway, job_rows):
    """The second release skips the locked child, records a finished parent for later, and returns its ID."""
    job_rows.fill(2)
    [first], [second] = job_rows.claim(gateway, 1), job_rows.claim(other_gateway, 1, worker_id=2)
    child = add_child(job_rows, first.id, second.id)
    for connection, parent in ((gateway, first), (other_gateway, second)):
        connection.connection.execute("begin")
        assert not any(acknowledge_jobs(connection, [completed(parent)]))
    assert release(other_gateway, second.id) == []
    assert read_released(send_release_dependents(gateway, [first.id])) == ({}, [first.id])
    for connection in (other_gateway, gateway):
        connection.connection.execute("commit")
    assert (job_rows.live(child)["unmet"], job_rows.rows.state_of(child)) == (1, JobState.BLOCKED)

    with gateway.transaction():
        assert process_dependency_updates_of(gateway, 10, [first.id]).woken_queues == {"default"}
    assert (job_rows.live(child)["unmet"], job_rows.rows.state_of(child)) == (0, JobState.PENDING)


@pytest.mark.parametrize(
    ("outcome", "next_state"),
    [
        (Outcome.FAILED, JobState.DEAD),
        (Outcome.CANCELLED, JobState.CANCELLED),
        (Outcome.FAILED, JobState.SCHEDULED),
        (Outcome.RELEASED, JobState.PENDING),
    ],
)
def test_parent_that_did_not_complete_releases_no_dependents(gateway, job_rows, outcome, next_state):
    parent = job_rows.claim_one(gateway)
    child = add_child(job_rows, parent.id)
    acknowledge_jobs(gateway, [result(parent, outcome, next_state)])
    assert release(gateway, parent.id) == []
    assert (job_rows.live(child)["unmet"], job_rows.rows.state_of(child)) == (1, JobState.BLOCKED)


def test_stale_completion_releases_no_dependents(gateway, other_gateway, job_rows):
    parent = job_rows.claim_one(gateway, max_attempts=5)
    child = add_child(job_rows, parent.id)
    job_rows.expire_leases(parent)
    reclaim_jobs(other_gateway, 10)
    with gateway.transaction():
        assert acknowledge_jobs(gateway, [completed(parent)]).stale == {parent.id}
        assert release(gateway, parent.id) == []
    assert job_rows.rows.state_of(child) is JobState.BLOCKED


def test_delayed_child_is_scheduled_when_parent_completes(gateway, job_rows):
    parent = job_rows.claim_one(gateway)
    child = add_child(job_rows, parent.id)
    job_rows.rows.run("update pgbroker.job set available_at = now() + interval '1 h' where id = %s", child)
    acknowledge_jobs(gateway, [completed(parent)])
    assert release(gateway, parent.id) == []
    assert job_rows.rows.state_of(child) is JobState.SCHEDULED


def test_job_updated_after_acknowledge_snapshot_is_still_archived(gateway, job_rows, gate):
    job_rows.fill(2)
    claims = job_rows.claim(gateway)
    job_rows.expire_leases(*claims)  # makes the statement read the clock, where it can be paused
    with gate.held(gateway, lambda: acknowledge_jobs(gateway, [*map(completed, claims)], only_expired=True)) as future:
        job_rows.expire_leases(claims[0])
    assert not any(future.result())
    assert [(job_rows.live(each.id), job_rows.archived(each.id)["state"]) for each in claims] == [
        ({}, JobState.COMPLETED)
    ] * 2
