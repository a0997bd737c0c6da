"""When a queue is looked at next, and from where. Times are made up: a lane has no clock of its own."""

import math

import pytest

from django_pgbroker.domain.records import ClaimedJob, Promotion
from django_pgbroker.store.claim import NO_FLOOR
from django_pgbroker.worker.fetching.poller import QueuePoller

POLL_MIN, POLL_MAX = 0.01, 5.0


@pytest.fixture
def poller():
    return QueuePoller("default", 1, 1, POLL_MIN, POLL_MAX)


def claim(number=1, claim_order=1000.0, claim_seconds=0.001, left_behind=0):
    return ClaimedJob(
        number, number, 1, 1, 1, 1, 3, 0, None, 0, 0, 0, None, claim_order, None, True, 1, "{}", None, None,
        claim_seconds, left_behind,
    )  # fmt: skip


def poll(poller, now, found=0, batch=10, promotion=None, **columns):
    """One look at ``now`` that finds so many jobs."""
    made = poller.poll(batch, now)
    poller.learn(made, [claim(number, **columns) for number in range(found)], promotion, now)
    return made


def make_dear(poller, claim_seconds=0.02):
    """Three looks in a row that were dear, the last of them at 100.0."""
    for _ in range(3):
        poll(poller, 100.0, found=10, claim_order=5000.0, claim_seconds=claim_seconds)


def test_pauses_double_while_nothing_is_found_up_to_the_longest_one(poller):
    now, pauses = 100.0, []
    for _ in range(14):
        poll(poller, now, promotion=Promotion(0, None))
        pauses.append(poller.next_poll_at - now)
        now = poller.next_poll_at
    for step, pause in enumerate(pauses):
        longest = min(POLL_MIN * 2**step, POLL_MAX)
        assert 0.74 * longest <= pause <= 1.26 * longest
    assert len({pause / POLL_MAX for pause in pauses[-4:]}) == 4, "workers that started together drift apart"


def test_a_full_batch_is_followed_by_a_look_at_once(poller):
    poll(poller, 100.0, found=10, batch=10)
    assert poller.next_poll_at == 100.0


def test_a_batch_that_was_not_full_is_followed_by_the_shortest_pause(poller):
    for _ in range(10):
        poll(poller, 100.0)
    poll(poller, 100.0, found=3)
    assert poller.next_poll_at - 100.0 <= 1.26 * POLL_MIN


def test_a_wake_has_the_queue_looked_at_at_once_and_shortens_the_pauses_again(poller):
    for _ in range(10):
        poll(poller, 100.0)
    poller.wake(100.0)
    assert poller.next_poll_at <= 100.0
    poll(poller, 100.0, promotion=Promotion(0, None))
    assert poller.next_poll_at - 100.0 <= 1.26 * POLL_MIN


@pytest.mark.parametrize("found", [0, 3])
@pytest.mark.parametrize("promotion", [None, Promotion(0, None), Promotion(0, 30.0)])
def test_a_wake_during_a_poll_causes_another_poll(poller, found, promotion):
    running = poller.poll(10, 100.0)
    poller.wake(100.0)
    poller.learn(running, [claim(number) for number in range(found)], promotion, 100.0)
    assert poller.next_poll_at <= 100.0

    following = poll(poller, 100.0, promotion=Promotion(0, None))
    assert following.promote_floor is not None
    assert poller.next_poll_at > 100.0


def test_a_due_time_announced_during_a_poll_is_kept(poller):
    running = poller.poll(10, 100.0)
    poller.expect(100.001)
    poller.learn(running, [], Promotion(0, None), 100.0)
    assert poller.next_poll_at == 100.001

    poll(poller, 100.001, promotion=Promotion(0, None))
    assert poller.next_poll_at > 100.001


def test_a_job_that_becomes_due_ends_the_pause(poller):
    for _ in range(12):
        poll(poller, 100.0, promotion=Promotion(0, None))
    poller.expect(100.3)
    assert poller.next_poll_at == 100.3
    assert poller.poll(10, 100.3).promote_floor is not None


def test_the_next_due_job_that_a_promotion_tells_ends_the_pause(poller):
    for _ in range(12):
        poll(poller, 100.0, promotion=Promotion(0, 0.25))
    assert poller.next_poll_at == pytest.approx(100.25)


def test_due_jobs_are_looked_for_every_second_even_where_none_is_known(poller):
    assert poller.poll(10, 100.0).promote_floor is not None
    poll(poller, 100.0, promotion=Promotion(0, None))
    assert poller.poll(10, 100.5).promote_floor is None
    assert poller.poll(10, 101.0).promote_floor is not None


def test_after_a_full_promotion_the_next_look_promotes_again(poller):
    poll(poller, 100.0, found=10, batch=10, promotion=Promotion(10, None))
    assert poller.poll(10, 100.0).promote_floor is not None


def test_a_cheap_claim_starts_from_the_beginning_every_time(poller):
    poll(poller, 100.0, found=10, claim_order=5000.0)
    assert poller.poll(10, 100.001).floor == NO_FLOOR


def test_a_claim_that_is_slow_once_or_twice_is_not_dear(poller):
    for now in (100.0, 100.1):
        poll(poller, now, found=10, claim_order=5000.0, claim_seconds=0.05)
        assert poller.poll(10, now).floor == NO_FLOOR
    poll(poller, 100.2, found=10, claim_order=5000.0, claim_seconds=0.05)
    assert poller.poll(10, 100.3).floor != NO_FLOOR


def test_while_claims_are_dear_they_start_a_little_below_the_last_one_and_from_the_beginning_once_a_second(poller):
    make_dear(poller)
    assert poller.poll(10, 100.1).floor == 4999.75
    assert poll(poller, 100.9, found=10, claim_order=5001.0).floor == 4999.75
    assert poller.poll(10, 100.95).floor == 5000.75
    assert poller.poll(10, 101.0).floor == NO_FLOOR


def heads(poller, times, **columns):
    """The moments at which a look that finds jobs started from the beginning, in a lane that is dear."""
    make_dear(poller)
    return [now for now in times if poll(poller, now, found=10, **columns).floor == NO_FLOOR]


def test_where_claims_come_many_times_a_second_fewer_than_one_in_a_hundred_starts_from_the_beginning(poller):
    times = [100 + step / 50 for step in range(1, 1001)]
    found = heads(poller, times, claim_seconds=0.02)
    assert 4 <= len(found) <= 5


def test_however_many_claims_there_are_one_starts_from_the_beginning_every_ten_seconds(poller):
    times = [100 + step / 5 for step in range(1, 151)]
    assert heads(poller, times, claim_seconds=0.02) == [110.0, 120.0, 130.0]


def test_looks_from_the_beginning_take_a_twentieth_of_the_time_at_most(poller):
    times = [100 + step / 2 for step in range(1, 61)]
    assert heads(poller, times, claim_seconds=0.2) == [101.0, 105.0, 109.0, 113.0, 117.0, 121.0, 125.0, 129.0]


def test_a_wake_of_a_lane_that_finds_jobs_all_the_time_does_not_make_its_next_claim_dear(poller):
    make_dear(poller)
    for step in range(1, 100):
        poller.wake(100 + step / 100)
        assert poll(poller, 100 + step / 100, found=10).floor != NO_FLOOR
        assert poller.next_poll_at <= 100 + step / 100


def test_after_a_look_that_found_only_urgent_jobs_the_next_one_goes_on_with_those(poller):
    make_dear(poller)
    assert poll(poller, 101.0, found=10, claim_order=2000.0, claim_seconds=0.02).floor == NO_FLOOR
    assert poller.poll(10, 101.1).floor == 1999.75


def test_a_large_batch_is_not_dear_for_being_large(poller):
    for _ in range(3):
        poll(poller, 100.0, found=1000, batch=1000, claim_seconds=0.015)
    assert poller.poll(10, 100.1).floor == NO_FLOOR


def test_a_look_from_the_beginning_that_is_cheap_again_ends_the_floor(poller):
    make_dear(poller, 0.05)
    assert poll(poller, 101.5, found=10, claim_seconds=0.001).floor == NO_FLOOR
    assert poller.poll(10, 101.6).floor == NO_FLOOR


@pytest.mark.parametrize("promotion", [None, Promotion(1, None)], ids=["woken", "promoted"])
def test_a_wake_or_a_promotion_has_an_idle_lane_look_from_the_beginning_for_there_may_be_urgent_work(poller, promotion):
    make_dear(poller)
    assert poll(poller, 100.1, promotion=promotion).floor != NO_FLOOR
    if promotion is None:
        poller.wake(100.4)
    assert poller.poll(10, 100.41).floor == NO_FLOOR


def test_an_idle_lane_that_is_woken_again_and_again_looks_from_the_beginning_for_a_twentieth_of_the_time(poller):
    make_dear(poller)
    dear = 0
    for step in range(1, 101):
        poller.wake(100 + step / 100)
        dear += poll(poller, 100 + step / 100).floor == NO_FLOOR
    assert dear == 2


def test_a_bounded_look_that_finds_nothing_does_not_call_the_queue_empty_and_comes_again_within_a_second(poller):
    make_dear(poller, 0.05)
    for step in range(1, 8):
        poll(poller, 100.0 + step / 10)
        assert not poller.is_empty
        assert poller.next_poll_at <= 101.0
    poll(poller, 101.0, promotion=Promotion(0, None))
    assert poller.is_empty


def test_a_look_that_finds_jobs_says_that_the_queue_is_not_empty(poller):
    poll(poller, 100.0)
    assert poller.is_empty
    poll(poller, 100.1, found=1)
    assert not poller.is_empty


def test_nothing_scheduled_is_no_reason_to_look_again(poller):
    poll(poller, 100.0, promotion=Promotion(0, None))
    assert poller._next_due_at == math.inf


def wake_in_vain(poller, times, now=100.0):
    for _ in range(times):
        poller.wake(now)
        poll(poller, now)


def pauses_after_a_wake(poller, now=100.0):
    """How long after each of many wakes the lane would look, if every look found nothing more or less."""
    pauses = []
    for _ in range(200):
        poller.next_poll_at = now + 5.0
        poller._is_woken = False
        poller.wake(now)
        pauses.append(poller.next_poll_at - now)
    return pauses


def test_a_lane_that_is_woken_in_vain_again_and_again_spreads_its_looks_so_that_rivals_do_not_stampede(poller):
    assert set(pauses_after_a_wake(poller)) == {0.0}
    wake_in_vain(poller, 4)
    pauses = pauses_after_a_wake(poller)
    assert 0 <= min(pauses) < 0.002
    assert 0.004 < max(pauses) <= 0.008
    wake_in_vain(poller, 20)
    assert 0.2 < max(pauses_after_a_wake(poller)) <= 0.25


def test_a_wake_that_brings_jobs_shortens_the_spread_until_a_lone_worker_looks_at_once_again(poller):
    wake_in_vain(poller, 20)
    for _ in range(9):
        poller._is_idle = True
        poller.wake(100.0)
        poll(poller, 100.0, found=1)
    assert set(pauses_after_a_wake(poller)) == {0.0}


def test_more_wakes_before_the_look_do_not_make_it_sooner(poller):
    wake_in_vain(poller, 20)
    poller.next_poll_at = 105.0
    poller.wake(100.0)
    first = poller.next_poll_at
    for _ in range(100):
        poller.wake(100.0)
    assert poller.next_poll_at == first


def test_a_promotion_starts_a_little_below_the_last_one_and_at_the_beginning_every_ten_seconds(poller):
    assert poll(poller, 100.0, promotion=Promotion(3, 0.5, 7000.0)).promote_floor == NO_FLOOR
    assert poll(poller, 100.5, promotion=Promotion(2, 0.5, 7001.0)).promote_floor == 6999.0
    assert poll(poller, 109.9, promotion=Promotion(0, None)).promote_floor == 7000.0
    assert poller.poll(10, 110.9).promote_floor == NO_FLOOR


def test_only_a_large_claim_from_a_backlog_needs_a_permit(poller):
    assert not poll(poller, 100.0, found=500, batch=500).needs_permit
    assert not poll(poller, 100.0, found=10, batch=10).needs_permit
    assert poll(poller, 100.0, found=3, batch=500).needs_permit
    assert not poll(poller, 100.0, batch=500).needs_permit


def test_a_refused_poller_waits_at_most_a_second_and_does_not_take_the_queue_for_empty(poller):
    poll(poller, 100.0, found=10)
    for _ in range(10):
        poller.back_off(poller.poll(500, 100.0), None, 100.0)
        poller.wake(100.0)
        assert 100.0 < poller.next_poll_at <= 101.0
        assert not poller.is_empty
    poll(poller, 101.0, found=3, promotion=Promotion(0, None))
    poller.wake(101.0)
    assert poller.next_poll_at == 101.0


@pytest.mark.parametrize(
    ("other_queue_id", "other_found", "found", "claim_seconds", "wait"),
    [
        (1, 10, 0, 0.3, 3),
        (1, 10, 0, 2, POLL_MAX),
        (1, 10, 0, 0.01, 0),
        (1, 10, 1, 0.3, 0),
        (1, 9, 0, 0.3, 0),
        (2, 10, 0, 0.3, 0),
    ],
)
def test_a_slow_search_through_another_pools_backlog_is_not_repeated_for_every_wake(
    poller, *, other_queue_id, other_found, found, claim_seconds, wait
):
    other = QueuePoller("default", 1, other_queue_id, POLL_MIN, POLL_MAX)
    poll(other, 100.0, found=other_found)
    poll(poller, 100.0, found=found, promotion=Promotion(0, None))
    poller.yield_to_backlog([poller, other], claim_seconds, 100.0)
    poller.wake(100.0)
    assert poller.next_poll_at == pytest.approx(100.0 + wait)
