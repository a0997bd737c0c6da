"""Test the thread pool: running claims, taking back waiting claims, closing and resizing."""

import threading
from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from django_pgbroker.domain.attempt_results import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.worker.pools.thread import ThreadPool
from tests.maintenance.waiting import wait_until
from tests.worker.claims import make_claim
from tests.worker.timing import ManualClock


def done(claim):
    return AttemptResult(claim.id, claim.lease_token, Outcome.COMPLETED, JobState.COMPLETED)


class ThreadPoolHarness:
    """A thread pool whose handlers record their job IDs and wait at the gate, if there is one."""

    def __init__(self, concurrency, gate=None):
        self.gate = gate
        self.ran = []
        self.threads = set()
        self.delivered = SimpleQueue()
        self.slots = ThreadPool(concurrency, self.execute, self.delivered.put)
        self.slots.start()

    def execute(self, claim, _region):
        self.ran.append(claim.id)
        self.threads.add(threading.current_thread().name)
        if self.gate:
            self.gate.wait()
        return done(claim)

    def take(self, count):
        return [self.delivered.get(timeout=60).job_id for _ in range(count)]

    def alive(self):
        return [thread for thread in self.slots._threads.values() if thread.is_alive()]


@pytest.fixture
def make_harness():
    harnesses = []

    def make_harness(concurrency, gate=None):
        harnesses.append(ThreadPoolHarness(concurrency, gate))
        return harnesses[-1]

    yield make_harness
    for harness in harnesses:
        if harness.gate:
            harness.gate.open()
        harness.slots.close(5.0)


def test_one_slot_runs_claims_in_their_order(make_harness):
    harness = make_harness(1)
    harness.slots.give([make_claim(number) for number in (5, 3, 9, 1)])
    assert harness.take(4) == [5, 3, 9, 1]


def test_all_slots_run_concurrently(make_harness, gate):
    harness = make_harness(4, gate)
    harness.slots.give([make_claim(number) for number in range(4)])
    gate.wait_until_arrived(4)
    assert harness.slots.running_ids() == {0, 1, 2, 3}
    assert len(harness.threads) == 4


def test_result_is_delivered_for_every_claim(make_harness):
    harness = make_harness(16)
    for start in range(0, 3000, 30):
        harness.slots.give([make_claim(number) for number in range(start, start + 30)])
    assert sorted(harness.take(3000)) == list(range(3000))
    assert harness.slots.backlog_size == 0
    wait_until(lambda: not harness.slots.running_ids(), "nothing runs")


def test_take_back_returns_waiting_jobs_but_not_running_ones(make_harness, gate):
    harness = make_harness(2, gate)
    harness.slots.give([make_claim(number) for number in range(10)])
    gate.wait_until_arrived(2)
    assert harness.slots.backlog_size == 8

    back = harness.slots.take_backlog()

    assert sorted(claim.id for claim in back) == list(range(2, 10))
    assert harness.slots.running_ids() == {0, 1}
    gate.open()
    assert sorted(harness.take(2)) == [0, 1]
    assert sorted(harness.ran) == [0, 1]


def test_claim_is_either_revoked_or_run_exactly_once(make_harness):
    harness = make_harness(8)
    back = []
    for start in range(0, 4000, 40):
        harness.slots.give([make_claim(number) for number in range(start, start + 40)])
        back += [claim.id for claim in harness.slots.take_backlog()]
    ran = harness.take(4000 - len(back))
    assert sorted(ran + back) == list(range(4000))


def test_pool_keeps_working_after_take_back(make_harness):
    harness = make_harness(3)
    harness.slots.give([make_claim(number) for number in range(50)])
    harness.take(50 - len(harness.slots.take_backlog()))
    harness.slots.give([make_claim(99)])
    assert harness.take(1) == [99]


def test_closing_idle_pool_stops_all_threads(make_harness):
    harness = make_harness(5)
    harness.slots.give([make_claim(1)])
    harness.take(1)
    harness.slots.close(5.0)
    assert harness.alive() == []


def test_close_shares_one_timeout_between_hung_handlers(make_harness, gate, monkeypatch):
    harness = make_harness(6, gate)
    harness.slots.give([make_claim(number) for number in range(6)])
    gate.wait_until_arrived(6)
    clock, waits = ManualClock(), []

    def join(timeout):
        waits.append(timeout)
        clock.now += timeout

    with monkeypatch.context() as patch:
        patch.setattr(f"{ThreadPool.__module__}.time", SimpleNamespace(monotonic=clock))
        for thread in harness.alive():
            patch.setattr(thread, "join", join)
        harness.slots.close(5)
    assert sum(waits) == 5, "all handlers share one timeout"
    assert len(harness.alive()) == 6


def test_slot_threads_are_daemons(make_harness):
    assert all(thread.daemon for thread in make_harness(3).slots._threads.values())


def test_growing_starts_waiting_jobs_and_shrinking_lets_jobs_finish(make_harness, gate):
    harness = make_harness(2, gate)
    harness.slots.give([make_claim(number) for number in range(6)])
    gate.wait_until_arrived(2)
    harness.slots.resize(4)
    gate.wait_until_arrived(2)
    assert (harness.slots.capacity, harness.slots.running_ids()) == (4, {0, 1, 2, 3})

    harness.slots.resize(1)
    assert harness.slots.running_ids() == {0, 1, 2, 3}
    gate.open()
    assert sorted(harness.take(6)) == list(range(6))
    wait_until(lambda: len(harness.alive()) == 1, "three slots have gone")


def test_shrinking_stops_idle_slots_and_remaining_slot_runs_all_jobs(make_harness):
    harness = make_harness(8)
    harness.slots.resize(1)
    wait_until(lambda: len(harness.alive()) == 1, "seven slots have gone")
    for number in range(50):
        harness.slots.give([make_claim(number)])
        assert harness.take(1) == [number]


def test_constant_resizing_runs_every_claim_once(make_harness):
    harness = make_harness(1)
    for number in range(2000):
        harness.slots.resize(1 + number * 7 % 5)
        harness.slots.give([make_claim(number)])
        if number % 50 == 0:
            wait_until(lambda number=number: len(harness.ran) == number + 1, "all are run before the next come")
    assert sorted(harness.take(2000)) == list(range(2000))
    harness.slots.resize(3)
    wait_until(lambda: len(harness.alive()) == 3, "as many as were asked for last")


def test_abandoning_slots_while_shrinking_keeps_requested_size(make_harness, gate):
    harness = make_harness(3, gate)
    harness.slots.give([make_claim(number) for number in range(3)])
    gate.wait_until_arrived(3)
    harness.slots.resize(1)
    for number in range(3):
        assert harness.slots.abandon(make_claim(number).lease_token)
    wait_until(lambda: len(harness.alive()) == 1, "of three fresh slots two have gone")
    gate.open()
    harness.slots.give([make_claim(7)])
    assert harness.take(1) == [7]
