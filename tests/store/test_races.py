"""Test races on one job: reclaiming, claiming, promoting and adding dependencies during an acknowledgement."""

import pytest

from django_pgbroker.domain.records import LapsedJob, Verdict
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.verdicts import judge_loss
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.expire import expire_jobs
from django_pgbroker.store.promote import promote_jobs
from django_pgbroker.store.reclaim import reclaim_jobs
from django_pgbroker.store.renew import renew_leases
from django_pgbroker.store.workflows.dependants import read_released, send_release_dependants
from django_pgbroker.store.workflows.settle import settle_endings_of
from tests.store.jobs import completed, verdict


def find_lapsed(gateway):
    return [judge_loss(LapsedJob(*row), 5.0) for row in gateway.fetch("find_lapsed_jobs", {"batch": 10, "grace": 0.0})]


def test_job_completed_between_reclaim_search_and_update_stays_completed(gateway, rival, shop):
    """B039: the reclaimer finds the job, then its worker finishes it."""
    claim = shop.claim_one(rival)
    shop.lapse(claim)
    found = find_lapsed(gateway)
    assert [each.job_id for each in found] == [claim.id]

    assert not any(acknowledge_jobs(rival, [completed(claim, result='"done"')]))
    before = shop.everything()

    assert acknowledge_jobs(gateway, found, lapsed=True).stale == {claim.id}
    assert shop.everything() == before
    assert shop.archived(claim.id)["deaths"] == 0


def test_job_completed_during_reclaim_update_stays_completed(gateway, rival, shop, gate):
    """B039 within one statement, whose snapshot still shows the job as running with an expired lease."""
    claim = shop.claim_one(rival)
    shop.lapse(claim)
    found = find_lapsed(rival)
    with gate.held(gateway, lambda: acknowledge_jobs(gateway, found, lapsed=True)) as answer:
        assert not any(acknowledge_jobs(rival, [completed(claim)]))
        before = shop.everything()
    report = answer.result()
    assert claim.id in report.busy | report.stale  # busy if the snapshot still had the row; a retry finds it stale
    assert shop.everything() == before
    assert [row["outcome"] for row in shop.executions(claim.id)] == [Outcome.COMPLETED]


def test_job_renewed_during_reclaim_update_keeps_its_lease(gateway, rival, shop, gate):
    claim = shop.claim_one(rival)
    shop.lapse(claim)
    found = find_lapsed(rival)
    with gate.held(gateway, lambda: acknowledge_jobs(gateway, found, lapsed=True)) as answer:
        assert not any(renew_leases(rival, [claim], {claim.id}, 600))
    assert answer.result().busy == {claim.id}
    assert shop.rows.state_of(claim.id) is JobState.RUNNING
    assert not any(acknowledge_jobs(rival, [completed(claim)]))


def test_job_claimed_again_during_reclaim_update_keeps_new_claim(gateway, rival, shop, gate):
    first = shop.claim_one(rival, max_attempts=5)
    shop.lapse(first)
    found = find_lapsed(rival)
    with gate.held(gateway, lambda: acknowledge_jobs(gateway, found, lapsed=True)) as answer:
        assert not any(acknowledge_jobs(rival, [verdict(first, Outcome.FAILED, JobState.PENDING)]))
        [second] = shop.claim(rival, worker_id=2)
        before = shop.everything()
    report = answer.result()
    assert first.id in report.busy | report.stale
    assert shop.everything() == before
    assert (second.attempt, shop.live(second.id)["worker_id"]) == (2, 2)
    assert not any(acknowledge_jobs(rival, [completed(second)]))


def test_concurrent_reclaimers_reclaim_job_once(gateway, rival, shop, gate):
    claim = shop.claim_one(rival)
    shop.lapse(claim)
    with gate.held(gateway, lambda: reclaim_jobs(gateway, 10)) as answer:
        assert [each.id for each in reclaim_jobs(rival, 10)] == [claim.id]
    assert answer.result() == []
    assert [row["outcome"] for row in shop.executions(claim.id)] == [Outcome.LOST]
    assert (shop.live(claim.id)["deaths"], shop.live(claim.id)["attempt"]) == (1, 1)


def test_slow_workers_result_is_stale_after_reclaim(gateway, rival, shop):
    claim = shop.claim_one(gateway)
    shop.lapse(claim)
    assert [each.id for each in reclaim_jobs(rival, 10)] == [claim.id]
    before = shop.everything()

    assert acknowledge_jobs(gateway, [completed(claim)]).stale == {claim.id}
    assert renew_leases(gateway, [claim], {claim.id}, 60).stale == {claim.id}
    assert acknowledge_jobs(gateway, [Verdict(*claim[:2], Outcome.RELEASED, JobState.PENDING)]).stale == {claim.id}
    assert shop.everything() == before


def test_job_with_expired_lease_can_complete_until_reclaimed(gateway, shop):
    claim = shop.claim_one(gateway)
    shop.lapse(claim)
    assert not any(acknowledge_jobs(gateway, [completed(claim)]))
    assert shop.rows.state_of(claim.id) is JobState.COMPLETED


def test_only_expired_leases_are_reclaimed(gateway, rival, shop):
    shop.fill(2)
    kept, lapsed = shop.claim(rival)
    shop.lapse(lapsed)
    as_if_lapsed = [
        judge_loss(LapsedJob(each.id, each.lease_token, 1, 3, True, 1, "default", "shop.send"), 5.0)
        for each in (kept, lapsed)
    ]
    assert acknowledge_jobs(gateway, as_if_lapsed, lapsed=True).busy == {kept.id}
    assert shop.rows.state_of(kept.id) is JobState.RUNNING


# Claims and promotions


def test_concurrent_claims_get_different_jobs(gateway, rival, shop, gate):
    shop.fill(3)
    with gate.held(gateway, lambda: shop.claim(gateway, 3)) as answer:
        taken = shop.claim(rival, 2)
        assert len(taken) == 2
    left = answer.result()
    assert {claim.id for claim in left}.isdisjoint({claim.id for claim in taken})
    assert shop.rows.one("select count(*) from pgbroker.job where state = 1 and attempt = 1") == len(taken) + len(left)


def test_job_expired_during_claim_is_not_claimed(gateway, rival, shop, gate):
    job_id = shop.job(expires_in=60)
    with gate.held(gateway, lambda: shop.claim(gateway)) as answer:
        shop.rows.run("update pgbroker.job set expires_at = now() - interval '1 s'")
        assert expire_jobs(rival, 10) == [job_id]
    assert answer.result() == []
    assert shop.rows.state_of(job_id) is JobState.EXPIRED


def test_concurrent_promotions_move_each_job_once(gateway, rival, shop, gate):
    for _ in range(4):
        shop.job(JobState.SCHEDULED)
    with gate.held(gateway, lambda: promote_jobs(gateway, shop.queue, 10)) as answer:
        assert promote_jobs(rival, shop.queue, 3).moved == 3
    assert answer.result().moved <= 1
    assert promote_jobs(rival, shop.queue, 10).moved + answer.result().moved == 1
    assert shop.rows.one("select count(*) from pgbroker.job where state = 0") == 4


# Dependencies


def add_child(shop, *parents, gateway=None):
    """Insert a blocked job that depends on ``parents``, as enqueue would."""
    connection = (gateway or shop.rows.gateway).connection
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
    return read_released(send_release_dependants(gateway, sorted(ids))).queues


def test_dependency_committed_during_acknowledge_is_released(gateway, rival, shop, gate):
    """If the release were part of the acknowledge statement, the child would stay blocked forever."""
    parent = shop.claim_one(gateway)
    shop.lapse(parent)  # makes the statement read the clock, where it can be paused
    rival.connection.execute("begin")
    rival.connection.execute("select from pgbroker.job where id = %s for key share", [parent.id])
    child = add_child(shop, parent.id, gateway=rival)
    gateway.connection.execute("begin")
    with gate.held(gateway, lambda: acknowledge_jobs(gateway, [completed(parent)], lapsed=True)) as answer:
        rival.connection.execute("commit")
    assert not any(answer.result())
    assert release(gateway, parent.id) == ["default"]
    gateway.connection.execute("commit")

    assert shop.rows.state_of(parent.id) is JobState.COMPLETED
    assert shop.live(child)["unmet"] == 0
    assert shop.rows.state_of(child) is JobState.PENDING


def test_a_child_of_two_parents_waits_for_both_and_counts_each_once(gateway, shop):
    shop.fill(2)
    first, second = shop.claim(gateway)
    child = add_child(shop, first.id, second.id)
    acknowledge_jobs(gateway, [completed(first)])
    assert release(gateway, first.id) == []
    assert release(gateway, first.id) == []
    assert (shop.live(child)["unmet"], shop.rows.state_of(child)) == (1, JobState.BLOCKED)

    acknowledge_jobs(gateway, [completed(second)])
    assert release(gateway, second.id) == ["default"]
    assert release(gateway, first.id, second.id) == []
    assert (shop.live(child)["unmet"], shop.rows.state_of(child)) == (0, JobState.PENDING)


def test_two_parents_finishing_in_one_batch_both_count(gateway, shop):
    shop.fill(2)
    claims = shop.claim(gateway)
    child = add_child(shop, *(claim.id for claim in claims))
    acknowledge_jobs(gateway, [completed(claim) for claim in claims])
    release(gateway, *(claim.id for claim in claims))
    assert (shop.live(child)["unmet"], shop.rows.state_of(child)) == (0, JobState.PENDING)


def test_two_parents_finishing_concurrently_unblock_child(gateway, rival, shop):
    """The second release skips the locked child, records a finished parent for later, and returns its ID."""
    shop.fill(2)
    [first], [second] = shop.claim(gateway, 1), shop.claim(rival, 1, worker_id=2)
    child = add_child(shop, first.id, second.id)
    for connection, parent in ((gateway, first), (rival, second)):
        connection.connection.execute("begin")
        assert not any(acknowledge_jobs(connection, [completed(parent)]))
    assert release(rival, second.id) == []
    assert read_released(send_release_dependants(gateway, [first.id])) == ([], [first.id])
    for connection in (rival, gateway):
        connection.connection.execute("commit")
    assert (shop.live(child)["unmet"], shop.rows.state_of(child)) == (1, JobState.BLOCKED)

    with gateway.transaction():
        assert settle_endings_of(gateway, 10, [first.id]).woken_queues == {"default"}
    assert (shop.live(child)["unmet"], shop.rows.state_of(child)) == (0, JobState.PENDING)


@pytest.mark.parametrize(
    ("outcome", "next_state"),
    [
        (Outcome.FAILED, JobState.DEAD),
        (Outcome.CANCELLED, JobState.CANCELLED),
        (Outcome.FAILED, JobState.SCHEDULED),
        (Outcome.RELEASED, JobState.PENDING),
    ],
)
def test_parent_that_did_not_complete_releases_no_dependents(gateway, shop, outcome, next_state):
    parent = shop.claim_one(gateway)
    child = add_child(shop, parent.id)
    acknowledge_jobs(gateway, [verdict(parent, outcome, next_state)])
    assert release(gateway, parent.id) == []
    assert (shop.live(child)["unmet"], shop.rows.state_of(child)) == (1, JobState.BLOCKED)


def test_stale_completion_releases_no_dependents(gateway, rival, shop):
    parent = shop.claim_one(gateway, max_attempts=5)
    child = add_child(shop, parent.id)
    shop.lapse(parent)
    reclaim_jobs(rival, 10)
    with gateway.transaction():
        assert acknowledge_jobs(gateway, [completed(parent)]).stale == {parent.id}
        assert release(gateway, parent.id) == []
    assert shop.rows.state_of(child) is JobState.BLOCKED


def test_delayed_child_is_scheduled_when_parent_completes(gateway, shop):
    parent = shop.claim_one(gateway)
    child = add_child(shop, parent.id)
    shop.rows.run("update pgbroker.job set available_at = now() + interval '1 h' where id = %s", child)
    acknowledge_jobs(gateway, [completed(parent)])
    assert release(gateway, parent.id) == []
    assert shop.rows.state_of(child) is JobState.SCHEDULED


def test_job_updated_after_acknowledge_snapshot_is_still_archived(gateway, shop, gate):
    shop.fill(2)
    claims = shop.claim(gateway)
    shop.lapse(*claims)  # makes the statement read the clock, where it can be paused
    with gate.held(gateway, lambda: acknowledge_jobs(gateway, [*map(completed, claims)], lapsed=True)) as answer:
        shop.lapse(claims[0])
    assert not any(answer.result())
    assert [(shop.live(each.id), shop.archived(each.id)["state"]) for each in claims] == [({}, JobState.COMPLETED)] * 2
