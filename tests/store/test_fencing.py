"""Test that stale fencing tokens change nothing, and that locked rows are reported as busy instead of stale."""

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.leases import reclaim_jobs, renew_leases
from tests.store.jobs import OUTCOMES, completed, result

SCENARIOS = [
    pytest.param("claimed again by another", id="claimed-again"),
    pytest.param("pending again", id="pending-again"),
    pytest.param("completed by another", id="completed-elsewhere"),
    pytest.param("gone", id="gone"),
]


def make_lost_claim(job_rows, gateway, other_gateway, scenario):
    """Return a claim whose lease was lost. ``scenario`` says what has happened to the job since."""
    claim = job_rows.claim_one(gateway, max_attempts=5)
    job_rows.expire_leases(claim)
    [reclaimed] = reclaim_jobs(other_gateway, 10)
    assert reclaimed.id == claim.id
    job_rows.rows.run("update pgbroker.job set state = 0, available_at = now()")
    if scenario in {"claimed again by another", "completed by another"}:
        [second] = job_rows.claim(other_gateway, worker_id=2)
        if scenario == "completed by another":
            assert not any(acknowledge_jobs(other_gateway, [completed(second, result='"theirs"')]))
    if scenario == "gone":
        job_rows.rows.run("delete from pgbroker.job")
        job_rows.rows.run("delete from pgbroker.job_payload")
    return claim


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_acknowledge_with_stale_token_changes_nothing(gateway, other_gateway, job_rows, scenario):
    claim = make_lost_claim(job_rows, gateway, other_gateway, scenario)
    before = job_rows.snapshot()
    for outcome, next_state in OUTCOMES:
        report = acknowledge_jobs(gateway, [result(claim, outcome, next_state, result='"mine"')])
        assert report == (frozenset(), {claim.id})
    assert job_rows.snapshot() == before


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_renewal_with_stale_token_changes_nothing(gateway, other_gateway, job_rows, scenario):
    claim = make_lost_claim(job_rows, gateway, other_gateway, scenario)
    before = job_rows.snapshot()
    assert renew_leases(gateway, [claim], {claim.id}, 600) == (frozenset(), {claim.id}, frozenset())
    assert job_rows.snapshot() == before


def test_stale_result_does_not_affect_rest_of_batch(gateway, other_gateway, job_rows):
    lost = make_lost_claim(job_rows, gateway, other_gateway, "claimed again by another")
    job_rows.fill(3)
    kept = job_rows.claim(gateway, 3)

    assert acknowledge_jobs(gateway, [completed(each) for each in (lost, *kept)]) == (frozenset(), {lost.id})

    assert [job_rows.rows.state_of(each.id) for each in kept] == [JobState.COMPLETED] * 3
    assert job_rows.rows.state_of(lost.id) is JobState.RUNNING


def test_repeated_acknowledgement_is_stale(gateway, other_gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    assert not any(acknowledge_jobs(gateway, [completed(claim)]))
    before = job_rows.snapshot()
    assert acknowledge_jobs(gateway, [completed(claim)]).stale == {claim.id}
    assert acknowledge_jobs(other_gateway, [result(claim, Outcome.FAILED, JobState.DEAD)]).stale == {claim.id}
    assert job_rows.snapshot() == before


def test_repeated_retry_acknowledgement_is_stale(gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    retry = result(claim, Outcome.FAILED, JobState.SCHEDULED)
    assert not any(acknowledge_jobs(gateway, [retry]))
    before = job_rows.snapshot()
    assert acknowledge_jobs(gateway, [retry]).stale == {claim.id}
    assert job_rows.snapshot() == before


def test_token_of_another_job_is_stale(gateway, job_rows):
    job_rows.fill(2)
    first, second = job_rows.claim(gateway)
    swapped = [
        completed(first)._replace(lease_token=second.lease_token),
        completed(second)._replace(lease_token=first.lease_token),
    ]
    before = job_rows.snapshot()
    assert acknowledge_jobs(gateway, swapped).stale == {first.id, second.id}
    assert job_rows.snapshot() == before


def test_row_locked_by_renewal_is_busy_and_can_be_acknowledged_later(gateway, other_gateway, job_rows):
    job_rows.fill(2)
    held, free = job_rows.claim(gateway)
    with other_gateway.transaction():
        assert not any(renew_leases(other_gateway, [held], (), 60))
        report = acknowledge_jobs(gateway, [completed(held), completed(free)])
        assert report == ({held.id}, frozenset())
    assert job_rows.rows.state_of(free.id) is JobState.COMPLETED
    assert not any(acknowledge_jobs(gateway, [completed(held)]))
    assert job_rows.rows.state_of(held.id) is JobState.COMPLETED


def test_renewal_skips_row_locked_by_acknowledge_and_renews_others(gateway, other_gateway, job_rows):
    job_rows.fill(2)
    held, free = job_rows.claim(gateway)
    job_rows.expire_leases(held, free)
    with other_gateway.transaction():
        assert not any(acknowledge_jobs(other_gateway, [completed(held)]))
        assert renew_leases(gateway, [held, free], {free.id}, 600) == ({held.id}, frozenset(), frozenset())
    assert job_rows.rows.one(
        "select lease_expires_at > now() + interval '590 s' from pgbroker.job where id = %s", free.id
    )
    assert renew_leases(gateway, [held], (), 600).stale == {held.id}


def test_row_locked_by_new_dependency_is_busy_without_waiting(gateway, other_gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    gateway.connection.execute("set lock_timeout = '100ms'")
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.job where id = %s for key share", [claim.id])
        assert acknowledge_jobs(gateway, [completed(claim)]).busy == {claim.id}
    assert not any(acknowledge_jobs(gateway, [completed(claim)]))


def test_renewal_sets_started_at_only_once(gateway, job_rows):
    job_rows.fill(2)
    begun, waiting = job_rows.claim(gateway, begin=0)
    assert not any(renew_leases(gateway, [waiting, begun], {begun.id}, 600))
    first = job_rows.live(begun.id)["started_at"]
    assert first is not None
    assert job_rows.live(waiting.id)["started_at"] is None
    renew_leases(gateway, [begun], {begun.id}, 600)
    assert job_rows.live(begun.id)["started_at"] == first
