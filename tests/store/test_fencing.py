"""Test that stale fencing tokens change nothing, and that locked rows are reported as busy instead of stale."""

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.reclaim import reclaim_jobs
from django_pgbroker.store.renew import renew_leases
from tests.store.jobs import OUTCOMES, completed, verdict

FROM_HERE = [
    pytest.param("claimed again by another", id="claimed-again"),
    pytest.param("pending again", id="pending-again"),
    pytest.param("completed by another", id="completed-elsewhere"),
    pytest.param("gone", id="gone"),
]


def lose(shop, gateway, rival, fate):
    """Return a claim whose lease was lost. ``scenario`` says what has happened to the job since."""
    claim = shop.claim_one(gateway, max_attempts=5)
    shop.lapse(claim)
    [reclaimed] = reclaim_jobs(rival, 10)
    assert reclaimed.id == claim.id
    shop.rows.run("update pgbroker.job set state = 0, available_at = now()")
    if fate in {"claimed again by another", "completed by another"}:
        [second] = shop.claim(rival, worker_id=2)
        if fate == "completed by another":
            assert not any(acknowledge_jobs(rival, [completed(second, result='"theirs"')]))
    if fate == "gone":
        shop.rows.run("delete from pgbroker.job")
        shop.rows.run("delete from pgbroker.job_payload")
    return claim


@pytest.mark.parametrize("fate", FROM_HERE)
def test_acknowledge_with_stale_token_changes_nothing(gateway, rival, shop, fate):
    claim = lose(shop, gateway, rival, fate)
    before = shop.everything()
    for outcome, next_state in OUTCOMES:
        report = acknowledge_jobs(gateway, [verdict(claim, outcome, next_state, result='"mine"')])
        assert report == (frozenset(), {claim.id})
    assert shop.everything() == before


@pytest.mark.parametrize("fate", FROM_HERE)
def test_renewal_with_stale_token_changes_nothing(gateway, rival, shop, fate):
    claim = lose(shop, gateway, rival, fate)
    before = shop.everything()
    assert renew_leases(gateway, [claim], {claim.id}, 600) == (frozenset(), {claim.id}, frozenset())
    assert shop.everything() == before


def test_stale_result_does_not_affect_rest_of_batch(gateway, rival, shop):
    lost = lose(shop, gateway, rival, "claimed again by another")
    shop.fill(3)
    kept = shop.claim(gateway, 3)

    assert acknowledge_jobs(gateway, [completed(each) for each in (lost, *kept)]) == (frozenset(), {lost.id})

    assert [shop.rows.state_of(each.id) for each in kept] == [JobState.COMPLETED] * 3
    assert shop.rows.state_of(lost.id) is JobState.RUNNING


def test_repeated_acknowledgement_is_stale(gateway, rival, shop):
    claim = shop.claim_one(gateway)
    assert not any(acknowledge_jobs(gateway, [completed(claim)]))
    before = shop.everything()
    assert acknowledge_jobs(gateway, [completed(claim)]).stale == {claim.id}
    assert acknowledge_jobs(rival, [verdict(claim, Outcome.FAILED, JobState.DEAD)]).stale == {claim.id}
    assert shop.everything() == before


def test_repeated_retry_acknowledgement_is_stale(gateway, shop):
    claim = shop.claim_one(gateway)
    retry = verdict(claim, Outcome.FAILED, JobState.SCHEDULED)
    assert not any(acknowledge_jobs(gateway, [retry]))
    before = shop.everything()
    assert acknowledge_jobs(gateway, [retry]).stale == {claim.id}
    assert shop.everything() == before


def test_token_of_another_job_is_stale(gateway, shop):
    shop.fill(2)
    first, second = shop.claim(gateway)
    swapped = [
        completed(first)._replace(lease_token=second.lease_token),
        completed(second)._replace(lease_token=first.lease_token),
    ]
    before = shop.everything()
    assert acknowledge_jobs(gateway, swapped).stale == {first.id, second.id}
    assert shop.everything() == before


def test_row_locked_by_renewal_is_busy_and_can_be_acknowledged_later(gateway, rival, shop):
    shop.fill(2)
    held, free = shop.claim(gateway)
    with rival.transaction():
        assert not any(renew_leases(rival, [held], (), 60))
        report = acknowledge_jobs(gateway, [completed(held), completed(free)])
        assert report == ({held.id}, frozenset())
    assert shop.rows.state_of(free.id) is JobState.COMPLETED
    assert not any(acknowledge_jobs(gateway, [completed(held)]))
    assert shop.rows.state_of(held.id) is JobState.COMPLETED


def test_renewal_skips_row_locked_by_acknowledge_and_renews_others(gateway, rival, shop):
    shop.fill(2)
    held, free = shop.claim(gateway)
    shop.lapse(held, free)
    with rival.transaction():
        assert not any(acknowledge_jobs(rival, [completed(held)]))
        assert renew_leases(gateway, [held, free], {free.id}, 600) == ({held.id}, frozenset(), frozenset())
    assert shop.rows.one("select lease_expires_at > now() + interval '590 s' from pgbroker.job where id = %s", free.id)
    assert renew_leases(gateway, [held], (), 600).stale == {held.id}


def test_row_locked_by_new_dependency_is_busy_without_waiting(gateway, rival, shop):
    claim = shop.claim_one(gateway)
    gateway.connection.execute("set lock_timeout = '100ms'")
    with rival.transaction():
        rival.connection.execute("select from pgbroker.job where id = %s for key share", [claim.id])
        assert acknowledge_jobs(gateway, [completed(claim)]).busy == {claim.id}
    assert not any(acknowledge_jobs(gateway, [completed(claim)]))


def test_renewal_sets_started_at_only_once(gateway, shop):
    shop.fill(2)
    begun, waiting = shop.claim(gateway, begin=0)
    assert not any(renew_leases(gateway, [waiting, begun], {begun.id}, 600))
    first = shop.live(begun.id)["started_at"]
    assert first is not None
    assert shop.live(waiting.id)["started_at"] is None
    renew_leases(gateway, [begun], {begun.id}, 600)
    assert shop.live(begun.id)["started_at"] == first
