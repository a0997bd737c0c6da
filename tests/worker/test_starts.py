"""A worker commits the start of an at-most-once job before its handler runs."""

import asyncio
import itertools
import threading
from contextlib import nullcontext
from unittest.mock import DEFAULT, Mock

import psycopg
import pytest

from django_pgbroker import current_job
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.models import ArchivedJob, Job, Worker
from django_pgbroker.worker.fetching.fetcher import Fetcher
from django_pgbroker.worker.pools import starts
from tests.maintenance.waiting import wait_until
from tests.store.jobs import completed
from tests.worker.claims import make_claim

JOBS = 40


@pytest.fixture(autouse=True)
def always_prefetch(monkeypatch):
    measure = Fetcher.measure
    monkeypatch.setattr(Fetcher, "measure", lambda self, calls, _seconds: measure(self, calls, calls / 1000))


class Recorder(starts.StartRecorder):
    """A recorder whose statements wait until ``is_open`` is set. It keeps the IDs of their starts and successes."""

    def __init__(self):
        self.claims, self.stops = {}, {}
        super().__init__(nullcontext, 60, self.claims.get, self.stops.get)
        self.is_open = threading.Event()
        self.statements = []

    def run_statement(self, _gateway, starting, succeeded, _seconds):
        self.statements.append(({each.id for each in starting}, {each.id for each in succeeded}))
        assert self.is_open.wait(60)
        return self.statements[-1][0]


@pytest.fixture
def recorder(monkeypatch):
    recorder = Recorder()
    monkeypatch.setattr(starts, "record_starts", recorder.run_statement)
    recorder.start()
    yield recorder
    recorder.is_open.set()
    recorder.stop()


def prefetched(number):
    return make_claim()._replace(id=number, lease_token=number, has_begun=False)


def record(recorder, mode, claims):
    return recorder.record(claims) if mode == "sync" else asyncio.run(recorder.arecord(claims))


def test_waiting_slots_share_a_statement_with_their_successes(recorder):
    done, acknowledged = prefetched(8), prefetched(9)
    recorder.claims[done.id] = done

    async def main():
        first = asyncio.create_task(recorder.arecord([prefetched(1)]))
        await asyncio.to_thread(wait_until, lambda: recorder.statements, "the first statement is sent")
        recorder.finish(completed(done), 0.0)
        recorder.finish(completed(acknowledged), 0.0)
        others = [asyncio.create_task(recorder.arecord([prefetched(number)])) for number in (2, 3, 4)]
        await asyncio.sleep(0)
        others[-1].cancel()
        assert await others[-1] == []
        recorder.is_open.set()
        return await asyncio.gather(first, *others[:2])

    assert asyncio.run(main()) == [[prefetched(number)] for number in (1, 2, 3)]
    assert recorder.statements == [({1}, set()), ({2, 3}, {8})]


@pytest.mark.parametrize("mode", ["sync", "async"])
def test_a_job_does_not_start_after_a_stop_request(recorder, mode):
    recorder.is_open.set()
    recorder.stops[1] = Stop(StopKind.TIMED_OUT, "timeout")
    assert record(recorder, mode, [prefetched(1), prefetched(2)]) == [prefetched(2)]


def declare_jobs(declare, mode, on_start, **options):
    async def async_handler():
        await asyncio.to_thread(on_start, current_job().id)

    handlers = {
        "thread": lambda: on_start(current_job().id),
        "async": async_handler,
        "chunk": lambda jobs: [on_start(each.id) for each in jobs] and None,
    }
    chunk = {"chunk": 5, "arguments": dict} if mode == "chunk" else {}
    job = declare("tests.once", **options, **chunk)(handlers[mode])
    return [job.enqueue().id for _ in range(JOBS)]


@pytest.mark.parametrize(
    ("mode", "options"), [("thread", {}), ("async", {}), ("chunk", {}), ("thread", {"max_connections": 10})]
)
def test_every_handler_finds_its_start_committed(declare, run_until_empty, monkeypatch, mode, options):
    seen = []
    monkeypatch.setattr(starts, "record_starts", statement := Mock(wraps=starts.record_starts))
    started = Job.objects.filter(started_at__isnull=False)
    ids = declare_jobs(declare, mode, lambda pk: seen.append(started.get(pk=pk).pk), at_most_once=True)

    run_until_empty(async_concurrency=2, **options)

    assert sorted(seen) == ids
    assert statement.called
    assert ArchivedJob.objects.first().job_type_id in Worker.objects.get().at_most_once_type_ids


@pytest.mark.parametrize("mode", ["thread", "async", "chunk"])
def test_other_jobs_record_no_start(declare, run_until_empty, monkeypatch, mode):
    monkeypatch.setattr(starts, "record_starts", statement := Mock())
    declare_jobs(declare, mode, lambda pk: None)
    run_until_empty(async_concurrency=2)
    assert (statement.called, ArchivedJob.objects.count()) == (False, JOBS)


def test_jobs_whose_start_fails_are_claimed_again_and_run_once(declare, run_until_empty, monkeypatch):
    runs = []
    failures = [psycopg.OperationalError] * 3
    statement = Mock(wraps=starts.record_starts, side_effect=itertools.chain(failures, itertools.repeat(DEFAULT)))
    monkeypatch.setattr(starts, "record_starts", statement)
    monkeypatch.setattr(starts, "REST_SECONDS", 0)
    ids = declare_jobs(declare, "thread", runs.append, at_most_once=True)

    run_until_empty()

    assert (sorted(runs), statement.called) == (ids, True)
    assert set(ArchivedJob.objects.values_list("state", "attempt")) == {(JobState.COMPLETED, 1)}
