"""The cost of a fleet follows its jobs, and no job waits long beside a free slot."""

import random
import statistics
from collections import Counter

import pytest

from django_pgbroker.worker.fetching.fetcher import Fetcher
from tests.waking.simulation import POLL_MAX, Fleet


@pytest.fixture(autouse=True)
def seeded():
    state = random.getstate()
    random.seed(1)
    yield
    random.setstate(state)


def longest_wait(fleet):
    return max(job.wait for job in fleet.jobs)


def shares(fleet):
    counts = Counter(job.worker for job in fleet.jobs)
    return sorted(counts[worker] for worker in fleet.workers)


@pytest.mark.parametrize("options", [{}, {"delay": 0.3}, {"delay": 3}, {"retry_seconds": 0.5}], ids=str)
@pytest.mark.parametrize(("workers", "queues"), [(2, 5), (20, 5), (500, 1)])
def test_a_job_costs_at_most_two_claims_and_starts_at_once(workers, queues, options):
    fleet = Fleet(workers, queues=queues)
    fleet.produce(100 if workers < 500 else 30, 20, **options)
    fleet.run(4)
    assert fleet.counts["claims"] <= (2 if options else 1.2) * len(fleet.jobs)
    assert statistics.median(job.wait for job in fleet.jobs) < 0.01
    assert longest_wait(fleet) < 0.1


def test_jobs_that_arrive_together_do_not_make_their_responders_miss():
    fleet = Fleet(6)
    fleet.produce(1000, 100)
    fleet.run(1)
    assert fleet.counts["claims"] <= 1.1 * len(fleet.jobs)
    assert fleet.counts["checks"] <= 0.4 * len(fleet.jobs)


@pytest.mark.parametrize("workers", [2, 3, 20])
def test_a_first_job_that_blocks_its_worker_does_not_delay_the_second(workers):
    fleet = Fleet(workers)
    fleet.enqueue(2)
    while not (responder := fleet.jobs[0].worker) or not responder._is_sleeping:
        fleet.run(0.00005)
    responder.is_frozen = True
    fleet.run(1)
    assert longest_wait(fleet) < 0.1


def test_an_overloaded_fleet_sends_few_messages():
    fleet = Fleet(3, slots=2)
    fleet.produce(1000, 150)
    assert fleet.counts["messages"] <= 0.2 * len(fleet.jobs)


def test_a_busy_server_is_not_mistaken_for_a_slow_index():
    fleet = Fleet(20, queues=5)
    fleet.claim_seconds = 0.005
    fleet.produce(300, 20, retry_seconds=0.5)
    fleet.run(4)
    assert fleet.counts["claims"] <= 1.2 * len(fleet.jobs)


def test_single_jobs_are_spread_evenly_without_messages():
    fleet = Fleet(4, queues=5)
    for _ in range(12):
        fleet.enqueue(queue=random.randrange(5), seconds=60)
        fleet.run(0.1)
    assert (shares(fleet), fleet.counts["messages"]) == ([3] * 4, 0)


@pytest.mark.parametrize("delay", [0, 2])
@pytest.mark.parametrize(("workers", "jobs"), [(2, 2), (2, 8), (3, 8), (20, 8), (20, 200), (500, 900)])
def test_a_burst_is_shared_evenly(workers, jobs, delay):
    fleet = Fleet(workers, slots=10)
    fleet.enqueue(jobs, seconds=60, delay=delay)
    fleet.run(3)
    assert longest_wait(fleet) < 0.1
    assert shares(fleet)[-1] - shares(fleet)[0] <= 1
    assert fleet.counts["claims"] <= min(workers, jobs) + 2


@pytest.mark.parametrize("rate", [100, 1000, 10000])
def test_jobs_from_a_loop_are_shared(rate):
    """Each worker counts the other's jobs too, so in rare cases one of them gets six."""
    largest = []
    for _ in range(30):
        fleet = Fleet(2, slots=10)
        fleet.produce(8, rate, seconds=60)
        fleet.run(1)
        largest.append(shares(fleet)[-1])
    assert sorted(largest)[-2] <= 5
    assert max(largest) <= 6


@pytest.mark.parametrize("earlier_burst", [0, 500, 1500])
def test_the_batches_of_a_stream_are_not_split_but_a_burst_in_it_is(earlier_burst):
    fleet = Fleet(10, slots=50)
    for step in range(200):
        if step == 100:
            fleet.counts.clear()
        fleet.enqueue(5 + earlier_burst * (40 <= step < 50), seconds=0.001)
        fleet.run(0.03)
    assert fleet.counts["claims"] <= 2 * 100
    assert fleet.counts["messages"] == 0
    fleet.jobs.clear()
    fleet.enqueue(200, seconds=60)
    fleet.run(0.1)
    assert 19 <= shares(fleet)[0] <= shares(fleet)[-1] <= 21


def test_a_backlog_fills_all_slots():
    fleet = Fleet(5)
    fleet.enqueue(1500)
    fleet.run(5)
    assert fleet.needless_wait < 0.05
    assert not any(fleet.waiting)


@pytest.mark.parametrize("queues", [1, 30])
def test_an_idle_worker_runs_one_check_per_interval(queues):
    fleet = Fleet(5, queues=queues)
    fleet.run(20 * POLL_MAX)
    assert fleet.counts.keys() == {"checks"}
    assert 90 <= fleet.counts["checks"] <= 115


def test_full_workers_are_skipped_after_one_message():
    fleet = Fleet(20, slots=1)
    fleet.produce(19, 20, seconds=600)
    for _ in range(20):
        fleet.run(0.2)
        fleet.enqueue()
    fleet.run(1)
    assert longest_wait(fleet) < 0.1
    assert fleet.counts["messages"] <= 2 * 20 + 5


@pytest.mark.parametrize("options", [{}, {"jobs": 4}, {"delay": 2}], ids=str)
@pytest.mark.parametrize("workers", [2, 20, 500])
def test_the_last_healthy_worker_starts_jobs_within_a_second(workers, options):
    fleet = Fleet(workers)
    for worker in fleet.workers[:-1]:
        worker.is_frozen = True
    for _ in range(5):
        fleet.enqueue(**options)
        fleet.run(3.1)
    assert longest_wait(fleet) < 1


def test_a_frozen_worker_misses_one_job_and_joins_again_when_it_continues():
    fleet = Fleet(3)
    (frozen := fleet.workers[0]).is_frozen = True
    for step in range(12):
        if step == 6:
            frozen.thaw()
        fleet.enqueue()
        fleet.run(1)
    assert [job.wait > 0.1 for job in fleet.jobs] == [True] + [False] * 11
    assert frozen in [job.worker for job in fleet.jobs[-3:]]


def test_workers_without_the_job_type_cause_no_delay():
    fleet = Fleet(20, types=lambda number: (1, 2) if number > 18 else (1,))
    fleet.produce(100, 20, type_id=2)
    fleet.run(1)
    assert longest_wait(fleet) < 0.1
    assert fleet.counts["claims"] <= 2 * 100


def test_workers_that_each_have_their_own_job_type_do_not_claim_for_the_others():
    fleet = Fleet(20, types=lambda number: (number,))
    for _ in range(200):
        fleet.produce(1, 20, type_id=random.randint(1, 20))
    fleet.run(1)
    assert longest_wait(fleet) < 0.1
    assert fleet.counts["claims"] <= 2 * 200


def test_a_single_worker_skips_the_check_again_when_the_jobs_are_its_own():
    fleet = Fleet(1)
    for type_id in [2] * 10 + [1] * 3:
        fleet.run(0.1)
        fleet.enqueue(type_id=type_id)
    fleet.counts.clear()
    fleet.run(0.1)
    assert (fleet.counts["claims"], fleet.counts["checks"]) == (1, 0)


def test_a_job_behind_a_backlog_of_other_types_starts_within_a_second():
    fleet = Fleet(20)
    fleet.hides_jobs = True
    for worker in fleet.workers[:-1]:
        worker.is_frozen = True
    fleet.produce(15, 5)
    fleet.run(2)
    assert longest_wait(fleet) < 1


@pytest.mark.parametrize("workers", [1, 2, 20])
def test_a_lost_notification_costs_one_poll(workers):
    fleet = Fleet(workers)
    for _ in range(5):
        fleet.add()
        fleet.run(30)
    assert longest_wait(fleet) <= 1.25 * POLL_MAX + 0.01


@pytest.mark.parametrize("seed", range(30))
def test_no_job_waits_a_second_beside_a_free_slot(seed):
    random.seed(seed)
    workers = random.choice([2, 3, 5, 20]) if seed else 500
    queues, slots = random.choice([1, 3]) if seed else 1, random.choice([1, 4, 10])
    fleet = Fleet(workers, slots=slots, queues=queues, types=lambda number: (1, 2) if number % 3 else (1,))
    for _ in range(80):
        fleet.enqueue(
            random.choice([1, 1, 1, 2, 15]),
            queue=random.randrange(queues),
            seconds=random.choice([0.01, 0.1, 3]),
            delay=random.choice([0, 0, 0.05, 2]),
            type_id=random.choice([1, 2]),
            retry_seconds=random.choice([None, None, 0.01, 1.5]),
        )
        fleet.run(random.choice([0.001, 0.03, 0.2, 1.5 if seed else 0]))
        if (worker := random.choice(fleet.workers[1:])).is_frozen:
            worker.thaw()
        else:
            worker.is_frozen = random.random() < 0.3
    while any(fleet.waiting) and fleet.now < 2000:
        fleet.run(1)
    assert not any(fleet.waiting)
    assert fleet.needless_wait < 1


def test_strict_order_outranks_an_even_share():
    fleet = Fleet(2, queues=2)
    first, second = fleet.workers
    first.fetcher, second.is_frozen = Fetcher(first.pollers, 4, 0, is_strict=True), True
    for queue in (0, 1, 1):
        fleet.enqueue(4, queue=queue, seconds=60)
    fleet.run(1)
    assert [job.queue for job in fleet.jobs if job.worker] == [0] * 4
