"""Rate limits, on a clock that only moves when the test moves it."""

import pytest

from django_pgbroker import JobState, RateLimit
from django_pgbroker.domain.limits.rules import LimitKind, LimitScope
from django_pgbroker.domain.states import Outcome, ParkedReason
from django_pgbroker.models import Job
from django_pgbroker.store.limits.admission import prune_limit_keys
from tests.limit_enforcement.claimers import arguments_of, ids, override

pytestmark = pytest.mark.oldest


def call(host="a", count=1):
    pass


@pytest.fixture
def at(move_clock):
    def at(seconds):
        move_clock(f"{seconds} seconds", stands_still=True)

    at(0)
    return at


def test_jobs_wait_for_their_token_without_using_an_attempt(declare, connect, at):
    job = declare(rate_limit=RateLimit(6, per=60))(call)
    worker = connect()
    first, second, third = job.enqueue_many([{}] * 3)

    assert worker.claim() == [first.id]
    assert worker.status.token_seconds == pytest.approx(10, abs=0.05)
    assert Job.objects.values_list("parked_reason", "attempt").get(pk=second.id) == (ParkedReason.RATE, 0)
    at(9.9)
    assert worker.claim() == []
    at(10)
    assert worker.claim() == [second.id]
    assert third.status() is JobState.PARKED


@pytest.mark.parametrize(("limit", "burst", "step"), [(5, 1, 0.013), (100, 1, 0.017), (10, 4, 0.11)])
def test_rate_is_never_exceeded_and_late_polls_lose_little_throughput(declare, connect, at, *, limit, burst, step):
    job = declare(rate_limit=RateLimit(limit, per=1, burst=burst))(call)
    worker = connect()
    job.enqueue_many([{}] * 4 * limit)

    starts = []
    for number in range(int(2 / step)):
        at(number * step)
        starts += [number * step] * len(worker.poll())

    assert max(sum(first <= start < first + 1 for start in starts) for first in starts) <= limit + burst - 1
    assert len(starts) >= 2 * limit * 0.95


def test_an_idle_bucket_fills_up_to_its_burst(declare, connect, at):
    job = declare(rate_limit=RateLimit(10, per=60, burst=3))(call)
    worker = connect()
    job.enqueue_many([{}] * 10)
    assert len(worker.claim()) == 3

    at(3600)

    assert len(worker.claim()) == 3


def test_types_share_a_named_limit_and_keys_have_their_own_buckets(declare, connect, at):
    limit = RateLimit(1, per=60, name="crawl", key="{host}")
    one, other = (declare(f"tests.{name}", rate_limit=limit)(call) for name in ("one", "other"))
    worker = connect()
    handles = [one.enqueue("a"), other.enqueue("a"), other.enqueue("b")]

    assert worker.claim() == [handles[0].id, handles[2].id]


def test_cheap_jobs_do_not_overtake_an_expensive_one(declare, connect, at):
    job = declare(rate_limit=RateLimit(1, per=1, burst=10, cost="{count}"))(call)
    worker = connect()
    job.enqueue_many([{"count": 8}, {"count": 8}])
    assert arguments_of(worker.poll(), "count") == [8]

    at(3)
    job.enqueue(count=1)
    assert worker.claim() == []

    at(6.2)
    assert arguments_of(worker.poll(), "count") == [8]


def test_a_job_that_costs_more_than_the_burst_runs_and_later_jobs_pay_for_it(declare, connect, at):
    job = declare(rate_limit=RateLimit(1, per=1, cost=5))(call)
    worker = connect()
    first, second = job.enqueue_many([{}] * 2)

    assert worker.claim() == [first.id]
    at(4.9)
    assert worker.claim() == []
    at(5.2)
    assert worker.claim() == [second.id]


def test_a_large_budget_wakes_no_more_jobs_than_it_can_pay_for(declare, connect, at):
    job = declare(rate_limit=RateLimit(25_000, per=1, cost="{count}"))(call)
    worker = connect()
    job.enqueue_many([{"count": 600}] * 50)
    worker.claim()

    at(1)

    assert (len(worker.poll()), worker.status.parked) == (1, 0)


@pytest.mark.parametrize("count", [0, -5, 0.5, 1e-300, 1e300, "many", None, [1]])
def test_unusual_cost_values_do_not_break_the_claim(declare, connect, at, count):
    job = declare(rate_limit=RateLimit(1, per=86_400, cost="{count}"))(call)
    worker = connect()
    first, *_ = job.enqueue_many([{"count": count}] * 3)

    assert worker.claim()[0] == first.id


def test_a_retry_needs_a_token(declare, connect, at):
    job = declare(rate_limit=RateLimit(1, per=60))(call)
    worker = connect()
    job.enqueue()
    worker.claim()

    worker.finish(outcome=Outcome.FAILED, state=JobState.PENDING)

    assert worker.claim() == []


def test_rate_limited_jobs_are_never_prefetched(declare, connect, at):
    job = declare(rate_limit=RateLimit(100, per=60, burst=5))(call)
    worker = connect()
    handles = job.enqueue_many([{}] * 5)

    assert [claim.id for claim in worker.poll(10, free=2)] == ids(handles[:2])
    assert worker.poller.needs_free_slot
    assert worker.claim() == ids(handles[2:])


def test_a_job_that_waits_for_a_slot_uses_no_token(declare, connect, at):
    job = declare(concurrency=1, rate_limit=RateLimit(1, per=60, burst=2))(call)
    worker = connect()
    _, second = job.enqueue_many([{}] * 2)
    worker.claim()

    worker.finish()

    assert worker.claim() == [second.id]


def test_queue_rate_limit_reports_time_until_next_token(declare, connect, at, settings):
    settings.PGBROKER = {"QUEUES": {"default": {"rate_limit": RateLimit(2, per=60)}}}
    job = declare()(call)
    worker = connect()
    first, second = job.enqueue_many([{}] * 2)

    assert worker.claim() == [first.id]
    assert (second.status(), worker.status.token_seconds) == (JobState.PENDING, pytest.approx(30, abs=0.05))
    at(30)
    assert worker.claim() == [second.id]
    at(61)
    worker.poll()
    assert worker.status.token_seconds is None


def test_a_raised_rate_applies_to_parked_jobs(declare, connect, at):
    job = declare(rate_limit=RateLimit(1, per=3600))(call)
    worker = connect()
    job.enqueue_many([{}] * 4)
    worker.claim()

    override(LimitScope.JOB_TYPES, job.name, 10, LimitKind.RATE, per_seconds=1, burst=2)
    at(1)
    worker.sweep()

    assert len(worker.claim()) == 2


def test_a_clock_that_is_set_back_does_not_stop_the_jobs(declare, connect, at):
    job = declare(rate_limit=RateLimit(1, per=10))(call)
    worker = connect()
    _, second = job.enqueue_many([{}] * 2)
    worker.claim()

    at(-3600)
    worker.sweep()

    assert worker.claim() == [second.id]


def test_a_bucket_is_kept_until_it_has_refilled(declare, connect, at, gateway):
    job = declare(rate_limit=RateLimit(1, per=3600))(call)
    worker = connect()
    job.enqueue()
    worker.claim()
    worker.finish()

    at(600)
    assert prune_limit_keys(gateway, 0, 100, 60) == (0, 0)
    at(3700)
    assert prune_limit_keys(gateway, 0, 100, 60) == (1, 0)


def release(worker, *claims):
    return worker.finish(*claims, outcome=Outcome.RELEASED, state=JobState.PENDING)


@pytest.mark.parametrize("scope", ["type", LimitScope.QUEUE, LimitScope.TENANT])
def test_jobs_that_return_unstarted_keep_their_tokens_and_their_place(declare, connect, at, scope):
    job = declare(rate_limit=RateLimit(1, per=3600, burst=3) if scope == "type" else None)(call)
    handles = job.enqueue_many([{}] * 5)
    if scope != "type":
        override(scope, "default", 1, LimitKind.RATE, per_seconds=3600, burst=3)
    worker = connect()

    for seconds in range(5):
        assert worker.claim() == ids(handles[:3])
        at(seconds + 1)
        release(worker)

    assert worker.claim() == ids(handles[:3])
    worker.finish()
    assert worker.claim() == []


def test_each_key_gets_back_the_cost_of_its_own_unstarted_jobs(declare, connect, at):
    job = declare(rate_limit=RateLimit(1, per=3600, burst=10, key="{host}", cost="{count}"))(call)
    worker = connect()
    returned = [job.enqueue("a", 6), job.enqueue("b", 3)]
    job.enqueue("a", 4), job.enqueue("b", 7)
    claims = worker.poll()
    job.enqueue("a", 1), job.enqueue("b", 1)

    release(worker, *(each for each in claims if each.id in ids(returned)))

    assert worker.claim() == ids(returned)


def test_a_token_that_the_bucket_has_replaced_is_not_returned(declare, connect, at):
    job = declare(rate_limit=RateLimit(1, per=10))(call)
    slow, other = connect(), connect()
    first, second = job.enqueue_many([{}] * 2)
    assert slow.claim() == [first.id]
    at(11)
    assert other.claim() == [second.id]

    release(slow)

    assert other.claim() == []
    at(21.1)
    assert other.claim() == [first.id]


def test_a_job_that_was_claimed_before_an_operator_set_the_limit_returns_no_token(declare, connect, at):
    job = declare()(call)
    early, late = connect(), connect()
    job.enqueue_many([{}] * 4)
    assert len(early.claim(2)) == 2
    at(1)
    override(LimitScope.QUEUE, "default", 1, LimitKind.RATE, per_seconds=3600, burst=2)
    assert len(late.claim()) == 2

    release(early)

    assert late.claim() == []


def test_a_release_that_is_sent_again_returns_no_second_token(declare, connect, at):
    job = declare(rate_limit=RateLimit(1, per=3600))(call)
    worker = connect()
    first, _ = job.enqueue_many([{}] * 2)
    [stale] = worker.poll()
    release(worker, stale)
    assert worker.claim() == [first.id]

    release(worker, stale)

    assert worker.claim() == []


@pytest.mark.parametrize("outcome", [Outcome.INTERRUPTED, Outcome.SNOOZED, Outcome.FAILED])
def test_a_job_that_has_started_has_used_its_token(declare, connect, at, outcome):
    declare(rate_limit=RateLimit(1, per=3600))(call).enqueue()
    worker = connect()

    worker.finish(*worker.poll(), outcome=outcome, state=JobState.PENDING)

    assert worker.claim() == []


def test_cheap_jobs_behind_a_costly_one_are_woken_together(declare, connect, at):
    job = declare(rate_limit=RateLimit(1000, per=1, burst=1000, cost="{count}"))(call)
    worker = connect()
    job.enqueue_many([{"count": count} for count in (1000, 1000, *[10] * 50)])
    worker.claim(100)
    at(1.1)
    assert arguments_of(worker.poll(100), "count")[0] == 1000

    at(1.7)

    assert len(worker.poll(100)) > 10


@pytest.mark.parametrize("costs", [[800], [10] * 9 + [8000]])
def test_slow_polls_use_the_budget_of_a_long_period_and_never_exceed_it(declare, connect, at, costs):
    job = declare(rate_limit=RateLimit(300_000, per=10, cost="{count}"))(call)
    worker = connect()
    job.enqueue_many([{"count": count} for count in costs * (600 // len(costs))])
    worker.claim(100)

    used = []
    for step in range(1, 81):
        at(step * 0.15)
        used.append(sum(arguments_of(worker.poll(100), "count")))

    periods = [sum(used[first : first + 67]) for first in range(14)]
    assert min(periods) >= 300_000 * 0.9
    assert max(periods) <= 300_000 + max(costs)


def test_an_idle_bucket_has_nothing_to_catch_up(declare, connect, at):
    job = declare(rate_limit=RateLimit(1200, per=60))(call)
    worker = connect()
    job.enqueue_many([{}] * 10)
    assert len(worker.claim()) == 1

    at(60)

    assert len(worker.claim()) == 1


def test_a_queue_catches_up_after_a_late_poll(declare, connect, at, settings):
    settings.PGBROKER = {"QUEUES": {"default": {"rate_limit": RateLimit(1200, per=60)}}}
    declare()(call).enqueue_many([{}] * 10)
    worker = connect()
    worker.claim()

    at(0.2)

    assert len(worker.claim()) == 4
