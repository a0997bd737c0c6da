"""Test how many jobs the fetcher claims and how it divides capacity between queues."""

from collections import Counter
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.records import PollStatus, Promotion
from django_pgbroker.worker.fetching.fetcher import Fetcher, PoolFeeder, share_by_weight
from django_pgbroker.worker.fetching.poller import QueuePoller
from tests.worker.claims import make_claim
from tests.worker.timing import ManualClock

weights = st.lists(st.integers(1, 1000), min_size=1, max_size=8)


def poller(name="default", weight=1):
    return QueuePoller(name, weight, 1, 0.01, 5.0)


def make_fetcher(*pollers, concurrency=4, prefetch_limit=100, is_strict=False):
    return Fetcher(pollers or [poller()], concurrency, prefetch_limit, is_strict=is_strict)


def batches(made, held=0, now=0.0):
    return {poll.poller.name: poll.batch for poll in made.plan(held, now)}


@given(st.integers(0, 2000), weights)
def test_shares_sum_to_capacity_and_are_not_negative(room, given_weights):
    shares = share_by_weight(room, given_weights)
    assert sum(shares) == room
    assert len(shares) == len(given_weights)
    assert min(shares) >= 0


@given(st.integers(1, 2000), weights)
def test_share_is_at_least_its_weighted_fraction_rounded_down(room, given_weights):
    shares = share_by_weight(room, given_weights)
    for share, weight in zip(shares, given_weights, strict=True):
        assert share >= room * weight // sum(given_weights)


def test_shares_are_empty_without_capacity_or_queues():
    assert share_by_weight(0, [1, 2]) == [0, 0]
    assert share_by_weight(-3, [1, 2]) == [0, 0]
    assert share_by_weight(5, []) == []


def test_single_slot_is_assigned_in_proportion_to_weight():
    drawn = Counter(share_by_weight(1, [1, 3]).index(1) for _ in range(4000))
    # The expected count is 1000. Allow six standard deviations of 27.
    assert 836 <= drawn[0] <= 1164


def test_without_a_known_rate_only_the_free_slots_are_filled():
    assert batches(make_fetcher(concurrency=4)) == {"default": 4}
    assert batches(make_fetcher(concurrency=4), held=3) == {"default": 1}
    assert batches(make_fetcher(concurrency=4), held=4) == {}


def test_prefetch_target_is_100ms_of_work_up_to_limit():
    made = make_fetcher(concurrency=4, prefetch_limit=100)
    made.measure(calls=500, run_seconds=4)
    assert made.target == 4 + 50
    targets = []
    for _ in range(30):
        made.measure(calls=100_000, run_seconds=4)
        targets.append(made.target)
    assert targets == sorted(targets)
    assert made.target == 104


def test_backlog_is_too_long_above_one_second_of_work():
    made = make_fetcher(concurrency=4, prefetch_limit=1000)
    assert not made.is_too_long(4)
    made.measure(calls=500, run_seconds=4)
    assert not made.is_too_long(500)
    assert made.is_too_long(501)
    made.measure(calls=4, run_seconds=4000)
    assert not made.is_too_long(4), "as many as there are slots always wait"
    assert made.is_too_long(5)


def test_slow_handlers_get_no_prefetch():
    made = make_fetcher(concurrency=4)
    for _ in range(30):
        made.measure(calls=4, run_seconds=4)
    assert made.target == 4


def test_falling_rate_reduces_prefetch():
    made = make_fetcher(concurrency=4)
    for _ in range(30):
        made.measure(calls=5000, run_seconds=4)
    assert made.target == 104
    for _ in range(60):
        made.measure(calls=1, run_seconds=4)
    assert made.target == 4


def test_forget_rate_resets_prefetch():
    made = make_fetcher(concurrency=4)
    made.measure(calls=5000, run_seconds=4)
    assert made.target > 4
    made.forget_rate()
    assert made.target == 4


def test_small_claim_is_deferred_while_all_slots_are_busy():
    made = make_fetcher(concurrency=4, prefetch_limit=100)
    for _ in range(30):
        made.measure(calls=5000, run_seconds=4)
    assert not made.has_room(103)
    assert made.has_room(104 - 26)
    assert made.has_room(3)
    assert not made.has_room(104)


def test_only_due_queues_share_capacity():
    busy, idle = poller("busy", 1), poller("idle", 1)
    idle.learn(idle.poll(4, now=0.0), [], Promotion(0, None), now=0.0)
    assert idle.next_poll_at > 0
    assert batches(make_fetcher(busy, idle), now=0.0) == {"busy": 4}
    idle.wake(60.0)
    assert batches(make_fetcher(busy, idle), now=60.0) == {"busy": 2, "idle": 2}


def test_next_poll_time_is_that_of_earliest_queue():
    first, second = poller("first"), poller("second")
    first.schedule.claim_at, second.schedule.claim_at = 12.0, 10.5
    made = make_fetcher(first, second)
    assert made.seconds_to_next_poll(10.0) == 0.5
    assert made.seconds_to_next_poll(11.0) == 0.0


def test_free_slots_go_to_polls_in_order_and_rest_is_prefetched():
    made = make_fetcher(poller("first"), poller("second"), concurrency=4, prefetch_limit=100)
    for _ in range(40):
        made.measure(calls=100, run_seconds=4)
    assert made.target == 14
    first, second = made.plan(held=1, now=0.0)
    assert (first.begin, second.begin) == (3, 0)
    assert first.batch + second.batch == 13


def test_no_prefetch_while_a_job_needs_a_free_slot():
    only = poller()
    made = make_fetcher(only, concurrency=4, prefetch_limit=100)
    for _ in range(30):
        made.measure(calls=5000, run_seconds=4)
    assert made.plan(held=4, now=0.0)
    only.learn(only.poll(100, 0.0, begin=0), [make_claim(left_behind=1)], None, 0.0)
    assert not made.plan(held=4, now=0.0)
    [poll] = made.plan(held=3, now=60.0)
    assert poll.begin == 1
    only.learn(poll, [make_claim(left_behind=0)], None, 60.0)
    assert made.plan(held=4, now=120.0)


def run_polls(made, jobs, now=0.0, held=0):
    """Run one poll cycle, taking jobs from the per-queue counts in ``jobs``. Return (queue, batch, found) tuples."""
    names = []
    for poll in made.plan(held, now):
        found = min(poll.batch, jobs.get(poll.poller.name, 0))
        jobs[poll.poller.name] = jobs.get(poll.poller.name, 0) - found
        poll.poller.learn(poll, [make_claim()] * found, Promotion(0, None), now)
        names.append((poll.poller.name, poll.batch, found))
    return names


def make_strict_fetcher(*names, concurrency=4):
    return make_fetcher(*map(poller, names), concurrency=concurrency, is_strict=True)


def test_strict_order_gives_first_nonempty_queue_all_capacity():
    made, jobs = make_strict_fetcher("first", "second"), {"first": 10, "second": 10}
    assert run_polls(made, jobs) == [("first", 4, 4)]
    assert run_polls(made, jobs) == [("first", 4, 4)]
    assert run_polls(made, jobs) == [("first", 4, 2)]
    assert made.seconds_to_next_poll(0.0) == 0
    assert run_polls(made, jobs, held=2) == [("second", 2, 2)]


def test_strict_order_polls_earlier_queues_before_each_later_poll():
    made, jobs = make_strict_fetcher("first", "second", "third"), {"third": 12}
    [first, *_] = made.pollers
    one_round = [("first", 4, 0), ("second", 4, 0), ("third", 4, 4)]
    assert [run_polls(made, jobs) for _ in range(3)] == [[each] for each in one_round]
    assert first.next_poll_at > 0, "it is polled although it isn't due"
    assert [run_polls(made, jobs) for _ in range(3)] == [[each] for each in one_round]
    jobs["first"] = 3
    assert run_polls(made, jobs) == [("first", 4, 3)]


def test_strict_order_restarts_after_wakeup_or_full_batch():
    made, jobs = make_strict_fetcher("first", "second", "third"), {"second": 4, "third": 4}
    assert [run_polls(made, jobs)[0][0] for _ in range(3)] == ["first", "second", "first"]
    made.pollers[0].wake(0.0)
    assert run_polls(made, jobs)[0][0] == "first"


def test_strict_order_restarts_after_waiting_for_capacity():
    made, jobs = make_strict_fetcher("first", "second"), {"second": 8}
    assert run_polls(made, jobs)[0][0] == "first"
    assert run_polls(made, jobs, held=4) == []
    assert run_polls(made, jobs)[0][0] == "first"


def test_strict_order_does_not_poll_until_a_queue_is_due():
    made, jobs = make_strict_fetcher("first", "second"), {}
    assert [run_polls(made, jobs)[0][0] for _ in range(2)] == ["first", "second"]
    assert run_polls(made, jobs) == []
    assert made.seconds_to_next_poll(0.0) > 0


def test_stall_is_measured_from_when_backlog_was_last_empty(monkeypatch):
    clock, pool = (
        ManualClock(),
        Mock(capacity=make_fetcher().target, backlog_size=0, take_backlog=Mock(return_value=[])),
    )
    monkeypatch.setattr("django_pgbroker.worker.fetching.fetcher.time", Mock(monotonic=clock))
    feeder = PoolFeeder(pool, make_fetcher())
    clock.now += 60
    feeder.measure([], Mock())
    pool.backlog_size = 1
    feeder.measure([], Mock())
    pool.take_backlog.assert_not_called()
    clock.now += 0.9  # Another worker must start the job within a second.
    feeder.measure([], Mock())
    pool.take_backlog.assert_called_once()


@pytest.mark.parametrize("already_waiting", [0, 1])
def test_slow_poll_is_a_stall_only_for_jobs_already_waiting(monkeypatch, already_waiting):
    clock, pool = (
        ManualClock(),
        Mock(capacity=make_fetcher().target, backlog_size=already_waiting, take_backlog=Mock(return_value=[])),
    )
    monkeypatch.setattr("django_pgbroker.worker.fetching.fetcher.time", Mock(monotonic=clock))
    feeder = PoolFeeder(pool, make_fetcher())
    clock.now += 2
    feeder.give([make_claim()])
    pool.backlog_size += 1
    feeder.measure([], Mock())
    assert pool.take_backlog.call_count == already_waiting


@pytest.mark.parametrize(("concurrency", "prefetch_limit", "batch"), [(10, 1000, 505), (900, 100, 900)])
def test_a_claim_takes_half_the_target_but_fills_every_free_slot(concurrency, prefetch_limit, batch):
    made = make_fetcher(concurrency=concurrency, prefetch_limit=prefetch_limit)
    made.measure(100, 0.001)
    assert batches(made) == {"default": batch}


@pytest.mark.parametrize("is_strict", [False, True])
def test_strict_order_never_waits_for_a_permit(is_strict):
    made = make_fetcher(concurrency=100, is_strict=is_strict)
    [first] = made.plan(0, 0.0)
    first.poller.learn(first, [make_claim()] * 100, None, 0.0)
    assert [poll.needs_permit for poll in made.plan(0, 0.0)] == [not is_strict]


@pytest.mark.parametrize(("handler_seconds", "backlog", "lasts"), [(0.01, 17, True), (0.01, 15, False), (60, 3, False)])
def test_successes_are_only_collected_while_every_slot_has_work(handler_seconds, backlog, lasts):
    made = make_fetcher()
    assert not made.lasts(backlog, 0.04)
    made.measure(1, handler_seconds)
    assert made.lasts(backlog, 0.04) is lasts


def fill_slots_with_rate_limited_jobs(handler_seconds):
    poller = QueuePoller("default", 1, 1, 1.0, 5.0)
    fetcher = Fetcher([poller], concurrency=10, prefetch_limit=500)
    fetcher.measure(1000, 1000 * handler_seconds)
    poller.limits.expect_limited_jobs(0.0)
    [poll] = fetcher.plan(0, 0.0)
    poller.learn(poll, [make_claim()] * 10, None, 0.0, PollStatus(False, 30, None, without_slot=20))
    return fetcher


def test_rate_limited_jobs_are_claimed_as_soon_as_a_slot_is_free_and_not_beyond():
    fetcher = fill_slots_with_rate_limited_jobs(0.005)

    assert fetcher.plan(10, 0.001) == []
    assert [(poll.batch, poll.begin, poll.is_early) for poll in fetcher.plan(7, 0.001)] == [(4, 3, False)]


def test_very_short_rate_limited_jobs_are_claimed_for_busy_slots():
    fetcher = fill_slots_with_rate_limited_jobs(0.001)

    assert fetcher.plan(21, 0.001) == []
    assert [(poll.batch, poll.begin, poll.is_early) for poll in fetcher.plan(20, 0.001)] == [(21, 20, True)]
    fetcher.pollers[0].kind = ExecutorKind.PROCESS
    assert [(poll.batch, poll.begin, poll.is_early) for poll in fetcher.plan(10, 0.001)] == [(11, 10, True)]


@pytest.mark.parametrize(("cycle_seconds", "prefetched"), [(0.002, 4), (0.025, 20), (3.0, 40)])
def test_prefetching_under_a_limit_covers_slow_poll_cycles(cycle_seconds, prefetched):
    fetcher = make_fetcher(limited := poller())
    limited.limits.expect_limited_jobs(0.0)
    fetcher.measure(1000, 10.0)

    fetcher.plan(0, 0.0, cycle_seconds)

    assert fetcher.target == 4 + prefetched
