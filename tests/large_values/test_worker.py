"""A worker holds one job per slot and a few batches of bytes."""

import json
from collections import Counter

import psycopg
import pytest

from django_pgbroker import Concurrency, JobState, RateLimit, outbox
from django_pgbroker.domain.records import NOT_LOADED, AckReport, AttemptResult
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.runtime import signal_sender
from django_pgbroker.store import claim as store
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.testing import run_jobs
from django_pgbroker.worker.claims import InFlightJobs
from django_pgbroker.worker.fetching import fetcher
from tests.large_values.values import BATCH, MAKERS, SIZE, make_random, make_repeated
from tests.maintenance.waiting import wait_until
from tests.outbox.endpoint import serve
from tests.worker import child_jobs
from tests.worker.claims import make_claim

pytestmark = pytest.mark.usefixtures("small_batches")

JOBS, SLOTS = 60, 2

#: The slots, a batch that waits for them, one that has finished, and the values that end those batches.
MAX_HELD = SLOTS * SIZE + 3 * (BATCH + SIZE)


@pytest.fixture(autouse=True)
def grown_batch(monkeypatch):
    """Prefetch as if every handler were very fast."""
    monkeypatch.setattr(fetcher.Fetcher, "_jobs_per_second", 100_000.0)


@pytest.fixture
def peaks(monkeypatch):
    """The most bytes of arguments and of results that the worker held at a poll cycle, and that a cycle sent."""
    peaks, pieces, begin_cycle, send = Counter(), [], InFlightJobs.begin_cycle, Gateway.send

    def measure_cycle(in_flight, limit):
        held = {
            "arguments": sum(len(each.arguments or "") for each in in_flight.claims),
            "results": sum(len(each.result or "") for each in in_flight.results),
        }
        peaks.update(Counter(held) - peaks)
        return begin_cycle(in_flight, limit)

    def measure_statement(gateway, name, params=None):
        if name == "acknowledge_jobs":
            peaks["sent"] = max(peaks["sent"], len(params["results"] or "") + sum(pieces))
            pieces.clear()
        elif name == "upload_results":
            pieces.append(len(params["piece"]))
        elif name == "acknowledge_successes":
            peaks["sent"] = max(peaks["sent"], len(params["results"]))
        return send(gateway, name, params)

    monkeypatch.setattr(InFlightJobs, "begin_cycle", measure_cycle)
    monkeypatch.setattr(Gateway, "send", measure_statement)
    return peaks


def assert_each_ran_once(jobs):
    assert not Job.objects.exists()
    assert ArchivedJob.objects.filter(state=JobState.COMPLETED, attempt=1).count() == Execution.objects.count() == jobs


def measure(text, account=0):
    return len(text)


async def measure_async(text, account=0):
    return len(text)


def measure_chunk(jobs):
    for each in jobs:
        each.complete(len(each.arguments["text"]))


KINDS = {
    "thread": (measure, {}),
    "async": (measure_async, {}),
    "atomic": (measure, {"atomic": True}),
    "at most once": (measure, {"at_most_once": True, "max_attempts": 1, "retry": None}),
    "limit": (measure, {"concurrency": 1000}),
    "limit by key": (measure, {"concurrency": Concurrency(20, key="{account}")}),
    "rate limit": (measure, {"rate_limit": RateLimit(10_000, burst=1000)}),
    "sequence": (measure, {"sequence_key": "{account}"}),
    "fair queue": (measure, {}),
    "chunk": (measure_chunk, {"chunk": 100, "arguments": dict}),
}


@pytest.mark.parametrize(("kind", "make"), [("thread", make_random), *((kind, make_repeated) for kind in KINDS)])
def test_held_arguments_follow_the_slots(declare, run_until_empty, settings, peaks, *, kind, make):
    settings.PGBROKER = {"QUEUES": {"default": {"fair": kind == "fair queue"}}}
    handler, options = KINDS[kind]
    job = declare(**options)(handler)
    texts = ["", make(SIZE), make(SIZE), make(3_000)] * (JOBS // 2)
    job.enqueue_many({"text": text, "account": number % 30} for number, text in enumerate(texts))

    assert run_until_empty(concurrency=SLOTS, async_concurrency=SLOTS) == 0

    assert_each_ran_once(len(texts))
    assert list(ArchivedJob.objects.order_by("id").values_list("result", flat=True)) == list(map(len, texts))
    assert SIZE < peaks["arguments"] < MAX_HELD + (2 * BATCH if kind == "chunk" else 0)


def test_large_jobs_start_in_order(declare, run_until_empty):
    started = []
    job = declare("tests.note")(lambda number, text: started.append(number))
    job.enqueue_many({"number": number, "text": make_repeated(SIZE * (number % 3))} for number in range(JOBS))

    run_until_empty(concurrency=1)

    assert started == list(range(JOBS))


def test_a_running_large_job_leaves_the_other_slots_to_large_jobs(declare, start, gate):
    declare("tests.wait")(lambda text: gate.wait()).enqueue(text=make_repeated(10 * BATCH))
    handles = declare()(measure).enqueue_many([{"text": make_repeated(2 * BATCH)}] * 5)

    start(concurrency=SLOTS)

    assert [each.wait(60) for each in handles] == [2 * BATCH] * 5


@pytest.mark.parametrize("is_async", [False, True])
def test_held_results_follow_the_slots(declare, run_until_empty, peaks, is_async):
    async def report_async():
        return make_repeated(SIZE)

    declare("tests.report")(report_async if is_async else lambda: make_repeated(SIZE)).enqueue_many([{}] * JOBS)

    run_until_empty(concurrency=SLOTS, async_concurrency=SLOTS)

    assert_each_ran_once(JOBS)
    assert ArchivedJob.objects.filter(result=make_repeated(SIZE)).count() == JOBS
    assert SIZE < peaks["results"] < MAX_HELD
    assert SIZE < peaks["sent"] < BATCH + SIZE


def test_a_poll_cycle_archives_one_batch_of_arguments_and_locked_jobs_go_last():
    in_flight = InFlightJobs()
    claims = [make_claim(number)._replace(arguments=make_repeated(SIZE)) for number in range(5)]
    in_flight.add(claims)
    in_flight.add_arguments(claims)
    in_flight.accept(AttemptResult(each.id, each.lease_token, Outcome.COMPLETED, JobState.COMPLETED) for each in claims)

    cycles = []
    for busy in ({0, 1}, (), (), ()):
        cycles.append([each.job_id for each in in_flight.begin_cycle(100)])
        in_flight.end_cycle(AckReport(frozenset(busy), frozenset()))

    assert cycles == [[0, 1], [2, 3], [4, 0], [1]]
    assert in_flight.large_arguments.total_bytes == 0


@pytest.mark.slow
def test_a_child_process_returns_its_waiting_jobs_after_a_batch_of_results(run_until_empty, settings, peaks):
    """The child has the default size of a batch."""
    settings.PGBROKER = {"QUEUES": {"default": {"executor": "process"}}}
    child_jobs.repeat.enqueue_many([{"size": 0}] * 300 + [{"size": 3_000_000}] * 20)

    run_until_empty(child_processes=1)

    assert_each_ran_once(320)
    assert peaks["results"] < 13_000_000


def test_large_messages_of_one_key_are_delivered_in_order(run_until_empty, settings, peaks):
    with serve() as endpoint:
        settings.PGBROKER = {"OUTBOX": {"orders": {"timeout": 60, **endpoint.options}}}
        for number in range(JOBS):
            outbox.publish("orders", [number, make_repeated(SIZE)], key="a")

        run_until_empty("*", concurrency=SLOTS)

    assert [number for number, _ in endpoint.payloads] == list(range(JOBS))
    assert_each_ran_once(JOBS)
    assert 2 * SIZE < peaks["arguments"] < 2 * (BATCH + SIZE)


@pytest.mark.expects_errors("database.unavailable")
def test_jobs_return_to_their_queue_if_their_arguments_cannot_be_read(declare, run_until_empty, monkeypatch):
    def fail_once(*arguments):
        monkeypatch.setattr(fetcher, "load_large_arguments", store.load_large_arguments)
        raise psycopg.OperationalError

    monkeypatch.setattr(fetcher, "load_large_arguments", fail_once)
    declare()(measure).enqueue_many([{"text": make_repeated(SIZE)}] * 5)

    run_until_empty()

    assert_each_ran_once(5)


@pytest.mark.parametrize("make", MAKERS)
def test_a_claim_returns_no_large_arguments(declare, gateway, make):
    job = declare()(measure)
    job.enqueue_many({"text": make(size)} for size in (100, SIZE, BATCH, 100, SIZE))
    [(queue_id, type_id)] = set(Job.objects.values_list("queue_id", "job_type_id"))
    options = {"queue_id": queue_id, "job_type_ids": f"{{{type_id}}}", "lease_seconds": 60, "worker_id": 1}

    claims = store.read_claimed_jobs(store.send_claim_jobs(gateway, batch=5, begin=5, **options))
    with gateway.transaction():
        loaded = store.load_large_arguments(gateway, claims, BATCH)

    assert [each.arguments == NOT_LOADED for each in claims] == [False, True, True, False, True]
    assert [len(json.loads(each.arguments)["text"]) for each in loaded] == [100, SIZE, BATCH, 100]


def test_an_admission_reads_a_limited_amount_of_arguments(declare, run_until_empty, monkeypatch):
    counts, send = [], Gateway.send

    def count_jobs(gateway, name, params=None):
        if name == "admit_jobs":
            counts.append(gateway.connection.execute("select current_setting('pgbroker.needed_by')::bigint[]"))
        return send(gateway, name, params)

    monkeypatch.setattr(Gateway, "send", count_jobs)
    monkeypatch.setattr(fetcher.Fetcher, "_max_jobs", 1000)
    # Half of this compresses, so it counts as a hundred times its stored size.
    text = make_repeated(SIZE * 6) + make_random(SIZE * 3)
    declare(concurrency=Concurrency(1, key="{account}"))(measure).enqueue_many([{"text": text}] * 12)

    run_until_empty(concurrency=12)

    assert_each_ran_once(12)
    assert 1 < max(len(cursor.fetchone()[0]) for cursor in counts) <= 5


def test_run_jobs_passes_large_arguments(declare, db):
    handle = declare()(measure).enqueue(text=make_repeated(SIZE))

    run_jobs(deliver_twice=True)

    assert handle.result() == SIZE


@pytest.mark.expects_errors("job.dead")
def test_hooks_that_fall_behind_read_their_arguments_again(declare, start, gate):
    seen = []

    def on_dead(failure):
        if not seen:
            gate.wait()
        seen.append(failure.arguments)

    @declare(max_attempts=1, on_dead=on_dead)
    def fail(text):
        raise ValueError

    fail.enqueue_many([{"text": make_repeated(SIZE)}] * 10)
    start()
    wait_until(lambda: len(signal_sender._sender._waiting) == 9, "the other hooks wait")
    held = [call for call in signal_sender._sender._waiting if call.failure.arguments]
    gate.open()
    assert signal_sender.flush_signals(60)

    assert len(held) < 7
    assert seen == [{"text": make_repeated(SIZE)}] * 10
