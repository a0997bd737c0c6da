"""A harness that runs an asyncio pool without a worker."""

from queue import SimpleQueue

import pytest
from django.db import connection

from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.registry import JobType
from django_pgbroker.worker.handlers.executor import AsyncExecutor
from django_pgbroker.worker.handlers.link import Directory, HandlerHeartbeats
from django_pgbroker.worker.pools.asyncio import AsyncioPool
from tests.worker.claims import make_claim
from tests.worker.links import FakeLink

CANCELLED = Stop(StopKind.CANCELLED, "cancelled while it ran")
TIMED_OUT = Stop(StopKind.TIMED_OUT, "longer than its time-out")


class AsyncioPoolHarness:
    """An asyncio pool that runs the same handler for every claim."""

    def __init__(self, handler, capacity=10, sync_threads=5):
        self.link = FakeLink(set(), CANCELLED)
        directory = Directory({1: JobType("tests.handler", handler)}, {1: "default"})
        executor = AsyncExecutor(directory, 1000, self.link, HandlerHeartbeats())
        self.delivered = SimpleQueue()
        self.pool = AsyncioPool(capacity, sync_threads, executor.execute_async, self.delivered.put, directory.identify)
        self.pool.start()

    def give(self, *numbers, **arguments):
        self.pool.give([make_claim(number, arguments) for number in numbers])

    def take(self, count=1):
        return [self.delivered.get(timeout=45) for _ in range(count)]

    def run(self, count, **arguments):
        """Run ``count`` jobs and return their results, sorted by job ID."""
        self.give(*range(1, count + 1), **arguments)
        return sorted(self.take(count))

    def stop(self, number, stop=CANCELLED, *, is_last_call=False):
        self.link.stop = stop
        self.link.stopping.add(number * 10)
        self.pool.interrupt(number * 10, stop, is_last_call=is_last_call)


@pytest.fixture
def make_harness():
    harnesses = []

    def make_harness(handler, **more):
        harnesses.append(AsyncioPoolHarness(handler, **more))
        return harnesses[-1]

    yield make_harness
    for harness in harnesses:
        harness.pool.close(5.0)
        assert harness.delivered.empty(), "the pool delivered an unexpected result"


def query_value(text):
    with connection.cursor() as cursor:
        cursor.execute(text)
        return cursor.fetchone()[0]
