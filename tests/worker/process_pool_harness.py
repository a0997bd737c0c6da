"""A harness that runs a process pool without a worker."""

import time
from collections import Counter
from queue import SimpleQueue

import pytest

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.attempt_results import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.registry import registry
from django_pgbroker.worker.handlers.link import Directory, HandlerHeartbeats
from django_pgbroker.worker.pools.process.pool import ProcessPool
from django_pgbroker.worker.pools.process.spawner import make_child_config
from tests.maintenance.waiting import wait_until
from tests.worker import child_jobs
from tests.worker.claims import make_claim
from tests.worker.links import FakeLink
from tests.worker.timing import ManualClock

CANCELLED = Stop(StopKind.CANCELLED, "cancelled while it ran")
TIMED_OUT = Stop(StopKind.TIMED_OUT, "longer than its time-out")
DRAINING = Stop(StopKind.DRAINING, "the worker had to stop before the job was done")

NAMES = [job_type.name for job_type in registry.all() if job_type.handler.__module__ == child_jobs.__name__]
IDS = {name.removeprefix("children."): number for number, name in enumerate(NAMES, 1)}


def make_completed(number, run_microseconds):
    return AttemptResult(number, number * 10, Outcome.COMPLETED, JobState.COMPLETED, run_microseconds=run_microseconds)


class HarnessLink(FakeLink):
    """A job link that looks up each claim's stop request in a dict."""

    def __init__(self, stops):
        super().__init__()
        self.find_stop = stops.get


class ProcessPoolHarness:
    """A process pool, its stop requests, and a file where handlers record events."""

    def __init__(self, path, capacity, **config):
        self.path = path
        self.stops = {}
        self.clock = ManualClock()
        self.heartbeats = HandlerHeartbeats(self.clock)
        self.delivered = SimpleQueue()
        directory = Directory(
            {IDS[name.removeprefix("children.")]: registry.get(name) for name in NAMES}, {1: "default"}
        )
        self.pool = ProcessPool(
            capacity,
            make_child_config(directory, get_settings())._replace(
                **{"settings_module": "tests.worker_settings", **config}
            ),
            directory,
            self.heartbeats,
            link=HarnessLink(self.stops),
            may_begin=lambda claim: claim.id != 66_666,
            now=time.time,
            deliver=self.delivered.put,
        )
        self.pool.start()
        if "settings_module" not in config:
            wait_until(lambda: len(self.pids()) == capacity and all(self.ready()), "all are ready", seconds=60)

    def ready(self):
        return [child.is_ready for child in self.pool._children]

    def give(self, name, *numbers, columns=None, **arguments):
        claims = [
            make_claim(number, arguments, **(columns or {}))._replace(job_type_id=IDS[name]) for number in numbers
        ]
        self.pool.give(claims)

    def take(self, count=1):
        return [self.delivered.get(timeout=45) for _ in range(count)]

    def run(self, name, **arguments):
        self.give(name, 1, **arguments)
        return self.take()[0]

    def count_events(self, event="begun"):
        """Count how many times each job has recorded the event."""
        if not self.path.exists():
            return Counter()
        lines = [line.split() for line in self.path.read_text().splitlines()]
        return Counter(int(number) for number, recorded in lines if recorded == event)

    def wait_until_begun(self, *numbers):
        wait_until(lambda: set(numbers) <= set(self.count_events()), f"{numbers} have begun")

    def stop(self, number, stop, *, is_last_call=False):
        self.stops[number * 10] = stop
        self.pool.interrupt(number * 10, stop, is_last_call=is_last_call)

    def pids(self):
        return [child.process.pid for child in self.pool._children]


@pytest.fixture
def make_harness(broker_database, tmp_path):
    harnesses = []

    def make_harness(capacity=1, **config):
        harnesses.append(ProcessPoolHarness(tmp_path / "notes", capacity, **config))
        return harnesses[-1]

    yield make_harness
    for harness in harnesses:
        children = list(harness.pool._children)
        harness.pool.close(10.0)
        harness.pool.wait_for_exits(lambda: True)
        assert all(child.process.poll() is not None for child in children), "no child is left"
        assert harness.delivered.empty(), "the pool delivered an unexpected result"


@pytest.fixture
def harness(make_harness):
    return make_harness()
