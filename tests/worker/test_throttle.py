"""A worker's own rate limit."""

from concurrent.futures import ThreadPoolExecutor
from threading import Barrier
from types import SimpleNamespace

from django_pgbroker.domain.states import Outcome
from django_pgbroker.worker.claims import InFlightJobs
from django_pgbroker.worker.fetching.fetcher import Dispatcher, Fetcher
from django_pgbroker.worker.fetching.poller import QueuePoller
from django_pgbroker.worker.fetching.throttle import Throttle
from django_pgbroker.worker.waking.member import find_group


def make_claims(count, first=0):
    return [SimpleNamespace(id=each, lease_token=each) for each in range(first, first + count)]


def make_poller(throttle=None, name="default"):
    return QueuePoller(name, 1, 1, 0.01, 1.0, throttle=throttle)


def test_late_claims_keep_the_rate():
    for rate in (2, 1000):
        throttle, now, claims = Throttle(rate), 0.0, []
        while (now := max(now, throttle.ready_at) + 0.01) < 10:
            claims += (batch := make_claims(throttle.count_tokens(now), len(claims)))
            throttle.pay(batch, now)
        assert rate * 9.9 <= len(claims) <= rate * 10.03 + 1


def test_an_idle_worker_saves_only_its_burst():
    assert [Throttle(1, burst).count_tokens(1000.0) for burst in (1, 5)] == [1, 5]


def test_only_a_released_job_returns_its_token():
    for outcome, tokens in ((Outcome.RELEASED, 1), (Outcome.FAILED, 0)):
        throttle, (paid, unpaid) = Throttle(1), make_claims(2)
        dispatcher = Dispatcher.__new__(Dispatcher)
        options = SimpleNamespace(throttles={"job": throttle})
        dispatcher._session = SimpleNamespace(options=options, find_throttle=lambda _, found=throttle: found)
        dispatcher._start_by, dispatcher._in_flight = {}, InFlightJobs()
        throttle.pay([paid, unpaid], 0.0)
        assert (dispatcher.may_begin(paid), dispatcher.may_begin(unpaid)) == (True, False)

        results = [(SimpleNamespace(outcome=Outcome.RELEASED), unpaid), (SimpleNamespace(outcome=outcome), paid)]
        dispatcher.update_throttles([], results, 0.0)
        assert throttle.count_tokens(0.0) == tokens


def test_the_workers_of_two_databases_get_one_token():
    throttle, claims, barrier = Throttle(1), make_claims(2), Barrier(2)
    with ThreadPoolExecutor(2) as threads:
        list(threads.map(lambda claim: (barrier.wait(), throttle.pay([claim], 0.0)), claims))
    assert sum(map(throttle.is_paid, claims)) == 1


def test_one_queue_claims_for_each_token():
    throttle = Throttle(1)
    fetcher = Fetcher([make_poller(throttle, "a"), make_poller(throttle, "b")], 10, 0)
    assert [each.batch for each in fetcher.plan(0, 5.0)] == [1]

    throttle.pay(make_claims(1), 5.0)
    assert fetcher.plan(0, 5.0) == []
    assert 0.9 < fetcher.seconds_to_next_poll(5.0) <= 1


def test_no_other_worker_relies_on_a_throttled_poller():
    assert len({find_group(make_poller(each)) for each in (None, None, Throttle(1), Throttle(1))}) == 3
