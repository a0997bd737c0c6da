"""Test when QueuePoller polls next and which lower bound it uses. The tests pass in the time explicitly."""

import math
from itertools import pairwise

import pytest

from django_pgbroker.domain.records import ClaimedJob, PollStatus, Promotion
from django_pgbroker.store.claim import NO_LOWER_BOUND
from django_pgbroker.store.claim_bounds import SkippedJobs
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
    """Simulate a poll at ``now`` that finds ``found`` jobs."""
    planned = poller.poll(batch, now)
    poller.learn(planned, [claim(number, **columns) for number in range(found)], promotion, now)
    return planned


def make_claims_slow(poller, claim_seconds=0.02):
    """Simulate three consecutive slow polls at time 100.0."""
    for _ in range(3):
        poll(poller, 100.0, found=10, claim_order=5000.0, claim_seconds=claim_seconds)


def test_poll_interval_doubles_up_to_maximum_while_queue_is_empty(poller):
    now, pauses = 100.0, []
    for _ in range(14):
        poll(poller, now, promotion=Promotion(0, None))
        pauses.append(poller.next_poll_at - now)
        now = poller.next_poll_at
    for step, pause in enumerate(pauses):
        max_wait = min(POLL_MIN * 2**step, POLL_MAX)
        assert 0.74 * max_wait <= pause <= 1.26 * max_wait
    assert len({pause / POLL_MAX for pause in pauses[-4:]}) == 4, "workers that started together drift apart"


def test_full_batch_polls_again_immediately(poller):
    poll(poller, 100.0, found=10, batch=10)
    assert poller.next_poll_at == 100.0


def test_partial_batch_resets_interval_to_minimum(poller):
    for _ in range(10):
        poll(poller, 100.0)
    poll(poller, 100.0, found=3)
    assert poller.next_poll_at - 100.0 <= 1.26 * POLL_MIN


def test_wake_polls_immediately_and_resets_interval(poller):
    for _ in range(10):
        poll(poller, 100.0)
    poller.wake(100.0)
    assert poller.next_poll_at <= 100.0
    poll(poller, 100.0, promotion=Promotion(0, None))
    assert poller.next_poll_at - 100.0 <= 1.26 * POLL_MIN


def notify_idle_poller(poller, found):
    """Simulate a long idle time, and then a notification at 101.0 whose poll finds ``found`` jobs."""
    for _ in range(12):
        poll(poller, 100.0)
    poller.wake(101.0, is_notified=True)
    assert poller.next_poll_at <= 101.0
    poll(poller, 101.0, found, promotion=Promotion(0, None))


@pytest.mark.parametrize("found", [0, 1])
def test_notification_is_followed_by_a_poll_only_after_a_second(poller, found):
    notify_idle_poller(poller, found)
    assert 0.74 <= poller.next_poll_at - 101.0 <= 1.26


def test_job_found_without_a_notification_resets_interval(poller):
    notify_idle_poller(poller, 1)
    poll(poller, 102.0, found=1)
    assert poller.next_poll_at - 102.0 <= 1.26 * POLL_MIN


@pytest.mark.parametrize(("found", "is_reset"), [(2, False), (4, True)])
def test_notified_jobs_reset_interval_if_they_arrive_faster_than_polls(poller, found, is_reset):
    notify_idle_poller(poller, 1)
    now = 101.0 + 3 * POLL_MIN
    poller.wake(now, is_notified=True)
    poll(poller, now, found, promotion=Promotion(0, None))
    assert (poller.next_poll_at - now <= 1.26 * POLL_MIN) is is_reset


@pytest.mark.parametrize("found", [0, 3])
@pytest.mark.parametrize("promotion", [None, Promotion(0, None), Promotion(0, 30.0)])
def test_a_wake_during_a_poll_causes_another_poll(poller, found, promotion):
    running = poller.poll(10, 100.0)
    poller.wake(100.0)
    poller.learn(running, [claim(number) for number in range(found)], promotion, 100.0)
    assert poller.next_poll_at <= 100.0

    following = poll(poller, 100.0, promotion=Promotion(0, None))
    assert following.covers_queue
    assert poller.next_poll_at > 100.0


def test_due_time_received_during_poll_is_kept(poller):
    running = poller.poll(10, 100.0)
    poller.expect(100.001)
    poller.learn(running, [], Promotion(0, None), 100.0)
    assert poller.next_poll_at == 100.001

    poll(poller, 100.001, promotion=Promotion(0, None))
    assert poller.next_poll_at > 100.001


def test_expected_due_time_shortens_wait(poller):
    for _ in range(12):
        poll(poller, 100.0, promotion=Promotion(0, None))
    poller.expect(100.3)
    assert poller.next_poll_at == 100.3
    assert poller.poll(10, 100.3).promote_lower_bound is not None


def test_next_due_time_from_promotion_shortens_wait(poller):
    for _ in range(12):
        poll(poller, 100.0, promotion=Promotion(0, 0.25))
    assert poller.next_poll_at == pytest.approx(100.25)


def test_promotion_runs_every_second_without_known_due_jobs(poller):
    assert poller.poll(10, 100.0).promote_lower_bound is not None
    poll(poller, 100.0, promotion=Promotion(0, None))
    assert poller.poll(10, 100.5).promote_lower_bound is None
    assert poller.poll(10, 101.0).promote_lower_bound is not None


def test_full_promotion_batch_promotes_again_on_next_poll(poller):
    poll(poller, 100.0, found=10, batch=10, promotion=Promotion(10, None))
    assert poller.poll(10, 100.0).promote_lower_bound is not None


def test_fast_claims_use_no_lower_bound(poller):
    poll(poller, 100.0, found=10, claim_order=5000.0)
    assert poller.poll(10, 100.001).lower_bound == NO_LOWER_BOUND


def test_lower_bound_is_used_after_one_very_slow_claim(poller):
    poll(poller, 100.0, found=10, claim_seconds=2.0)
    assert not poller.poll(10, 100.1).start.is_head


def test_lower_bound_is_used_after_three_slow_claims(poller):
    for now in (100.0, 100.1):
        poll(poller, now, found=10, claim_order=5000.0, claim_seconds=0.05)
        assert poller.poll(10, now).lower_bound == NO_LOWER_BOUND
    poll(poller, 100.2, found=10, claim_order=5000.0, claim_seconds=0.05)
    assert poller.poll(10, 100.3).lower_bound != NO_LOWER_BOUND


def test_slow_claims_resume_near_last_claim_with_full_scan_each_second(poller):
    make_claims_slow(poller)
    assert poller.poll(10, 100.1).lower_bound == 4999.75
    assert poll(poller, 100.9, found=10, claim_order=5001.0).lower_bound == 4999.75
    assert poller.poll(10, 100.95).lower_bound == 5000.75
    assert poller.poll(10, 101.0).lower_bound == NO_LOWER_BOUND


def full_scan_times(poller, times, **columns):
    """Make claims slow, poll at the given times, and return the times of the polls without a lower bound."""
    make_claims_slow(poller)
    return [now for now in times if poll(poller, now, found=10, **columns).lower_bound == NO_LOWER_BOUND]


def test_frequent_claims_do_full_scan_once_a_second(poller):
    times = [100 + step / 50 for step in range(1, 151)]
    assert full_scan_times(poller, times, claim_seconds=0.02) == [101.0, 102.0, 103.0]


def test_a_sweep_starts_at_least_every_ten_seconds(poller):
    poll(poller, 100.0, found=10, claim_seconds=5)
    assert not poll(poller, 109.9, found=10).start.search
    assert poll(poller, 110.0, found=10).start.search


def sweep(poller, now, seconds=0.005, jobs=0):
    """Poll at ``now`` until the sweep ends, if one is due, and return the ranges that it searched."""
    ranges = []
    while search := poll(poller, now, found=10).start.search:
        ranges.append(search)
        poller.learn_search(SkippedJobs(jobs, has_overdue=False, seconds=seconds if len(ranges) < 40 else 0))
        if search.starts_at == -math.inf or jobs >= 1000:
            break
    return ranges


def test_a_sweep_replaces_a_very_slow_full_scan_and_covers_the_whole_index(poller):
    make_claims_slow(poller, 0.2)
    ranges = sweep(poller, 110.0)
    assert (ranges[0], ranges[-1].starts_at) == ((4999.0, math.inf), -math.inf)
    assert all(later.ends_at == earlier.starts_at for earlier, later in pairwise(ranges))
    assert not poller.poll(10, 110.1).start.is_head


def test_sweeps_take_at_most_five_percent_of_time(poller):
    make_claims_slow(poller, 0.2)
    for _ in range(200):
        poll(poller, 100.0, found=10)
    assert not sweep(poller, 103.9)
    assert sweep(poller, 104.0)


def test_a_sweep_continues_at_once_although_the_queue_is_empty_for_a_moment(poller):
    make_claims_slow(poller, 0.2)
    poll(poller, 109.9, found=1)
    for _ in range(2):
        assert poll(poller, 110.0).start.search
        assert poller.next_poll_at <= 110.0


@pytest.mark.parametrize("result", [{"seconds": 0.0}, {"jobs": 9}, {"jobs": 1000}], ids=["fast", "most", "many"])
def test_full_scan_follows_a_sweep_that_is_fast_or_finds_many_jobs(poller, result):
    make_claims_slow(poller, 0.2)
    assert sweep(poller, 110.0, **result)
    if result.get("jobs") == 9:
        assert sweep(poller, 120.0, **result)
    assert poller.poll(10, 120.1).start.is_head


def test_a_fast_full_scan_of_an_empty_queue_removes_lower_bound(poller):
    make_claims_slow(poller)
    poller.learn(poller.poll(10, 101.0), [], None, 101.0, PollStatus(False, 0, None, claim_seconds=0.001))
    assert poller.poll(10, 101.1).start.is_head


def test_waking_busy_poller_does_not_trigger_full_scan(poller):
    make_claims_slow(poller)
    for step in range(1, 100):
        poller.wake(100 + step / 100)
        assert poll(poller, 100 + step / 100, found=10).lower_bound != NO_LOWER_BOUND
        assert poller.next_poll_at <= 100 + step / 100


def test_lower_bound_moves_back_to_urgent_jobs_found_by_full_scan(poller):
    make_claims_slow(poller)
    assert poll(poller, 101.0, found=10, claim_order=2000.0, claim_seconds=0.02).lower_bound == NO_LOWER_BOUND
    assert poller.poll(10, 101.1).lower_bound == 1999.75


def test_slow_claim_threshold_grows_with_batch_size(poller):
    for _ in range(3):
        poll(poller, 100.0, found=1000, batch=1000, claim_seconds=0.015)
    assert poller.poll(10, 100.1).lower_bound == NO_LOWER_BOUND


def test_fast_full_scan_removes_lower_bound(poller):
    make_claims_slow(poller, 0.05)
    assert poll(poller, 101.5, found=10, claim_seconds=0.001).lower_bound == NO_LOWER_BOUND
    assert poller.poll(10, 101.6).lower_bound == NO_LOWER_BOUND


@pytest.mark.parametrize("promotion", [None, Promotion(1, None)], ids=["woken", "promoted"])
def test_wake_or_promotion_triggers_full_scan_when_idle(poller, promotion):
    make_claims_slow(poller)
    assert poll(poller, 100.1, promotion=promotion).lower_bound != NO_LOWER_BOUND
    if promotion is None:
        poller.wake(100.4)
    assert poller.poll(10, 100.41).lower_bound == NO_LOWER_BOUND


def test_full_scans_from_repeated_wakes_are_rate_limited(poller):
    make_claims_slow(poller)
    full_scans = 0
    for step in range(1, 101):
        poller.wake(100 + step / 100)
        full_scans += poll(poller, 100 + step / 100).lower_bound == NO_LOWER_BOUND
    assert full_scans == 2


def test_empty_bounded_poll_does_not_mark_queue_empty(poller):
    make_claims_slow(poller, 0.05)
    for step in range(1, 8):
        poll(poller, 100.0 + step / 10)
        assert not poller.is_empty
        assert poller.next_poll_at <= 101.0
    poll(poller, 101.0, promotion=Promotion(0, None))
    assert poller.is_empty


def test_finding_jobs_marks_queue_not_empty(poller):
    poll(poller, 100.0)
    assert poller.is_empty
    poll(poller, 100.1, found=1)
    assert not poller.is_empty


def test_promotion_resumes_near_last_one_with_full_scan_every_ten_seconds(poller):
    assert poll(poller, 100.0, promotion=Promotion(3, 0.5, 7000.0)).promote_lower_bound == NO_LOWER_BOUND
    assert poll(poller, 100.5, promotion=Promotion(2, 0.5, 7001.0)).promote_lower_bound == 6999.0
    assert poll(poller, 109.9, promotion=Promotion(0, None)).promote_lower_bound == 7000.0
    assert poller.poll(10, 110.9).promote_lower_bound == NO_LOWER_BOUND


def test_only_a_large_claim_from_a_backlog_needs_a_permit(poller):
    assert not poll(poller, 100.0, found=500, batch=500).needs_permit
    assert not poll(poller, 100.0, found=10, batch=10).needs_permit
    assert poll(poller, 100.0, found=3, batch=500).needs_permit
    assert not poll(poller, 100.0, batch=500).needs_permit


def test_denied_permit_waits_at_most_a_second_and_queue_is_not_empty(poller):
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
