"""Large values reach a worker and return, even if that takes longer than a poll cycle may."""

import asyncio
import json
import threading
from contextlib import closing

import freezegun
import psycopg
import pytest
from django.db import connection

from django_pgbroker import JobState, chain
from django_pgbroker.domain.records import AttemptResult, ErrorRecord
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job, JobLog, JobProgress, Worker
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store import claim as store
from django_pgbroker.store import sessions
from django_pgbroker.store.acknowledge import send_acknowledge_jobs
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.leases import find_overdue_jobs
from django_pgbroker.store.transfers import DOWNLOAD_BYTES, UPLOAD_BYTES
from django_pgbroker.testing import run_jobs
from django_pgbroker.worker import connections as worker_connections
from django_pgbroker.worker import transfers
from django_pgbroker.worker import worker as worker_module
from django_pgbroker.worker.cycle import run_cycle_safely
from django_pgbroker.worker.fetching import fetcher
from django_pgbroker.worker.handlers import parent_results
from django_pgbroker.worker.health import LOOP_LIMIT_SECONDS
from django_pgbroker.worker.logs import LogBuffer
from django_pgbroker.worker.state import Inbox
from tests.fault_injection.proxy import Proxy
from tests.fixtures.worker_logs import CONNECTION_ERRORS
from tests.large_values.values import make_random
from tests.maintenance.waiting import wait_until

STAGE = "\N{SNAKE}" * 199


@pytest.fixture
def slow_down(broker_database, gateway):
    """Send the connections that open from now on through a slow proxy."""
    direct, proxies = dict(connection.settings_dict), []

    def slow_down(bytes_per_second):
        proxies.append(Proxy(direct, bytes_per_second))
        connection.settings_dict.update(HOST="127.0.0.1", PORT=str(proxies[0].port))

    yield slow_down
    connection.settings_dict.update(HOST=direct["HOST"], PORT=direct["PORT"])
    connection.close()
    for proxy in proxies:
        proxy.close()


def echo_through_slow_network(declare, slow_down, start, gateway, *, size, bytes_per_second):
    # keep= makes the poll cycle lock its jobs before it acknowledges them.
    echo, text = declare("tests.echo")(lambda text: text), make_random(size)
    declare("tests.brief", keep="failures")(lambda: None)
    handles = [echo.using(queue="first").enqueue(text), echo.using(queue="second").enqueue("small")]
    slow_down(bytes_per_second)
    running = start("first,second")

    def is_done():
        sessions.terminate_frozen_sessions(gateway, 10)
        assert running.worker.health.liveness_failure() is None
        return not Job.objects.exists()

    wait_until(is_done, "the jobs finish", seconds=60 + 3 * size / bytes_per_second)
    assert (running.drain(), running.is_killed.is_set()) == (0, False)
    assert [each.result() for each in handles] == [text, "small"]
    assert ArchivedJob.objects.filter(state=JobState.COMPLETED, attempt=1).count() == 2


@pytest.fixture
def short_limits(monkeypatch):
    def open_with_short_limits(alias, role, **_):
        return open_gateway(alias, role, statement_timeout="1s", transaction_timeout="2s")

    monkeypatch.setattr(worker_connections, "open_gateway", open_with_short_limits)
    monkeypatch.setattr(sessions, "FROZEN_SECONDS", 2.0)


@pytest.mark.expects_errors(*CONNECTION_ERRORS)
@pytest.mark.parametrize("options", [{}, {"chunk": 1_000, "arguments": dict}], ids=["prefetch", "chunk"])
def test_jobs_still_run_if_a_claim_is_too_large_for_the_network(declare, start, monkeypatch, options):
    def time_out(session, results, polls, dispatch, *more):
        if any(poll.batch > 100 for poll in polls):
            dispatch()  # As during a real timeout, the jobs of the last claim run first.
            wait_until(lambda: workers and not any(each.backlog_size for each in workers[0].worker._pools), "they run")
            raise psycopg.errors.QueryCanceled
        return run_cycle_safely(session, results, polls, dispatch, *more)

    workers = []
    monkeypatch.setattr(worker_module, "run_cycle_safely", time_out)
    monkeypatch.setattr(fetcher.Fetcher, "_jobs_per_second", 100_000.0)
    declare("tests.work", **options)(lambda jobs=None: None).enqueue_many([{}] * 150)

    workers.append(start(until_empty=True))
    workers[0].join()

    assert ArchivedJob.objects.filter(state=JobState.COMPLETED, attempt=1).count() == 150


@pytest.fixture
def sent(monkeypatch):
    """The name of each statement, and the bytes of its longest parameter."""

    def measure(gateway, name, params=None):
        sizes = [len(each.encode()) for each in (params or {}).values() if isinstance(each, str)]
        sent.append((name, max(sizes, default=0)))
        return send(gateway, name, params)

    send, sent = Gateway.send, []
    monkeypatch.setattr(Gateway, "send", measure)
    return sent


@pytest.fixture
def only_pieces(monkeypatch):
    monkeypatch.setattr(transfers.Transfers, "needs_pieces", lambda _, results: bool(results))


@pytest.mark.expects_errors(*CONNECTION_ERRORS)
def test_results_of_a_failed_cycle_are_sent_again_in_pieces(declare, start, sent, monkeypatch):
    def count_pieces():
        sent.clear()
        assert len(work.enqueue().wait(60)) == 300_000
        return sum(name == "upload_results" for name, _ in sent)

    def fail_once(session, results, *more):
        if not results:
            return run_cycle_safely(session, results, *more)
        monkeypatch.setattr(worker_module, "run_cycle_safely", run_cycle_safely)
        raise psycopg.errors.QueryCanceled

    work = declare("tests.work")(lambda: "x" * 300_000)
    start()

    assert count_pieces() == 0
    monkeypatch.setattr(worker_module, "run_cycle_safely", fail_once)
    assert [count_pieces(), count_pieces()] == [3, 0]


@pytest.mark.parametrize("character", ["x", '"', "\N{SNAKE}"])
def test_a_large_result_goes_in_pieces_however_fast_the_last_one_was(declare, run_until_empty, sent, character):
    declare("tests.work")(lambda count: character * count).enqueue_many([{"count": 2_000_000}, {"count": 600_000}] * 2)

    run_until_empty(concurrency=1)

    assert UPLOAD_BYTES - 4 < max(size for _, size in sent) < UPLOAD_BYTES + 4


def test_many_errors_go_in_pieces_and_reach_their_own_jobs(declare, gateway, sent):
    declare("tests.work")(lambda: None).enqueue_many([{}] * 90)
    job = Job.objects.first()
    claims = store.claim_jobs(
        gateway, queue_id=job.queue_id, job_type_ids=[job.job_type_id], batch=90, lease_seconds=60, worker_id=1
    )
    states = [JobState.COMPLETED, JobState.DEAD, JobState.PARKED] * 30
    results = [
        AttemptResult(each.id, each.lease_token, Outcome.COMPLETED, state, result=str(each.id))
        if state is JobState.COMPLETED
        else AttemptResult(
            each.id,
            each.lease_token,
            Outcome.FAILED,
            state,
            error=ErrorRecord("E", f'"{each.id}"', "é" * 9_000, each.id),
        )
        for each, state in zip(claims, states, strict=True)
    ][::-1]
    results = [each._replace(reason=str(each.job_id)) for each in results]

    with gateway.pipelined_transaction():
        send_acknowledge_jobs(gateway, results, pieces=transfers.Transfers().upload(gateway, results))

    assert max(size for _, size in sent) < UPLOAD_BYTES + 4
    ids = {state: sorted(each.job_id for each in results if each.next_state is state) for state in set(states)}
    archived = ArchivedJob.objects.order_by("id")
    assert [each.result for each in archived.filter(state=JobState.COMPLETED)] == ids[JobState.COMPLETED]
    dead = archived.filter(state=JobState.DEAD).values_list("error_message", "result")
    assert list(dead) == [(f'"{each}"', None) for each in ids[JobState.DEAD]]
    assert all(each.reason == str(each.id) for each in archived)
    assert sorted(Execution.objects.values_list("job_id", "reason")) == [
        (each.id, str(each.id)) for each in sorted(claims)
    ]
    assert [-each.parked_on for each in Job.objects.order_by("id")] == ids[JobState.PARKED]


def test_reasons_count_and_an_exiting_worker_sends_less_whole():
    sender, cancelled = (
        transfers.Transfers(),
        AttemptResult(1, 1, Outcome.COMPLETED, JobState.CANCELLED, reason="語" * 500),
    )

    assert [sender.needs_pieces([cancelled] * count) for count in (100, 400)] == [False, True]
    sender.stopping.request_drain()
    assert [sender.needs_pieces([cancelled] * count) for count in (10, 100)] == [False, True]


@pytest.mark.usefixtures("only_pieces")
@pytest.mark.parametrize("size", [1, 100_000])
def test_no_claim_waits_without_renewal_for_a_slow_upload(declare, start, monkeypatch, size):
    def observe(gateway, name, params=None):
        if name == "upload_results" and params["number"] == 2:
            wait_until(lambda: workers, "the test has the worker")
            waiting.append(len(workers[0].worker._found))
        return fetch(gateway, name, params)

    fetch, waiting, workers = Gateway.fetch, [], []
    monkeypatch.setattr(Gateway, "fetch", observe)
    monkeypatch.setattr(transfers, "_SLOW_UPLOAD_SECONDS", 0.0)
    # The worker dispatches a cycle's claims during the next one if outcomes wait and it holds no large arguments.
    monkeypatch.setattr(Inbox, "has_items", True)
    monkeypatch.setattr("django_pgbroker.worker.claims.SMALL_BYTES", 1_000_000)
    declare("tests.work")(lambda text: "x" * 2 * UPLOAD_BYTES).enqueue_many([{"text": make_random(size)}] * 60)

    workers.append(start(until_empty=True, concurrency=4))
    workers[0].join()

    assert set(waiting) == {0}


def test_progress_is_saved_in_small_statements_and_each_job_keeps_its_last_update(declare, start, sent):
    async def work(ctx):
        ctx.progress(1, 2, STAGE)
        while not finish.is_set():
            await asyncio.sleep(0.1)
        ctx.progress(2, 2, STAGE + "!")

    finish = threading.Event()
    declare("tests.work")(work).enqueue_many([{}] * 250)
    running = start(until_empty=True, async_concurrency=250)
    wait_until(lambda: JobProgress.objects.count() == 250, "every job's progress is saved")
    finish.set()
    running.join()

    assert max(size for name, size in sent if name == "record_progress") < 70_000
    assert [each.progress["stage"] for each in ArchivedJob.objects.all()] == [STAGE + "!"] * 250


def test_locked_jobs_with_long_stages_do_not_hold_up_other_outcomes(declare, start, gateway):
    async def work(ctx):
        started.append(1)
        while not finish.is_set():
            await asyncio.sleep(0.1)
        ctx.progress(1, 1, STAGE)
        finished.append(1)

    started, finished, finish = [], [], threading.Event()
    declare("tests.work")(work).enqueue_many([{}] * 100)
    other = declare("tests.other")(lambda ctx: ctx.progress(1, 1, STAGE))
    running = start(async_concurrency=100)
    wait_until(lambda: len(started) == 100, "all jobs run")

    with gateway.transaction():
        gateway.connection.execute("set local idle_in_transaction_session_timeout = 0")
        gateway.connection.execute("select from pgbroker.job for update")
        finish.set()
        wait_until(lambda: len(finished) == 100, "the handlers return")
        other.enqueue().wait(60)

    wait_until(lambda: not Job.objects.exists(), "the locked jobs finish")
    assert running.drain() == 0
    assert ArchivedJob.objects.filter(state=JobState.COMPLETED, attempt=1).count() == 101


def test_no_claim_waits_without_renewal_while_logs_are_saved(declare, start, monkeypatch):
    def save(logs, gateway, *, is_last=False, on_batch=None):
        if on_batch and workers and workers[0].worker._found:
            on_batch()
            waiting.append(len(workers[0].worker._found))

    waiting, workers = [], []
    monkeypatch.setattr(LogBuffer, "save", save)
    monkeypatch.setattr(Inbox, "has_items", True)
    work = declare("tests.work")(lambda text: None)
    workers.append(start())

    work.enqueue(make_random(100_000)).wait(60)

    assert set(waiting) == {0}


def test_job_logs_are_saved_in_small_statements_with_progress_between(declare, start, gate, sent, monkeypatch):
    def fail(ctx):
        for _ in range(9):
            ctx.logger.warning("\N{SNAKE}" * 9_000)
        gate.wait()
        raise ValueError

    monkeypatch.setattr(transfers.Transfers, "record_upload", lambda _: sent.append(("progress", 0)))
    declare("tests.work", max_attempts=1)(fail).enqueue_many([{}] * 8)
    running = start(until_empty=True, concurrency=8)
    gate.wait_until_arrived(8)
    gate.open()
    running.join()

    saves = [(size, sent[index + 1][0]) for index, (name, size) in enumerate(sent) if name == "save_logs"]
    assert JobLog.objects.filter(message="\N{SNAKE}" * 9_000).count() == 72
    assert all(size < 200_000 and following == "progress" for size, following in saves)


@pytest.mark.slow
@pytest.mark.usefixtures("short_limits")
@pytest.mark.expects_errors(*CONNECTION_ERRORS)  # On a busy machine, any statement can exceed these limits.
def test_a_transfer_can_exceed_the_limits_of_a_poll_cycle(declare, slow_down, start, gateway):
    echo_through_slow_network(declare, slow_down, start, gateway, size=8_000_000, bytes_per_second=2_500_000)


@pytest.mark.drill
def test_a_transfer_can_outlast_a_lease_and_the_watchdog(declare, slow_down, start, gateway):
    size = 16_000_000
    speed = size / (LOOP_LIMIT_SECONDS + 10)
    echo_through_slow_network(declare, slow_down, start, gateway, size=size, bytes_per_second=speed)


def test_all_claims_of_a_cycle_are_renewed_while_arguments_load(declare, start, monkeypatch):
    tracked = []

    def load(*arguments):
        wait_until(lambda: workers, "the test has the worker")
        tracked.append(len(workers[0].worker._state.in_flight.claims))
        return store.load_large_arguments(*arguments)

    monkeypatch.setattr(fetcher, "load_large_arguments", load)
    work, workers = declare("tests.work")(lambda text: None), []
    for queue in ("first", "second"):
        work.using(queue=queue).enqueue(make_random(100_000))

    workers.append(start("first,second", until_empty=True))
    workers[0].join()

    assert tracked[0] == 2


@pytest.mark.expects_errors(*CONNECTION_ERRORS)
def test_a_failed_load_releases_the_claims_of_all_queues(declare, run_until_empty, monkeypatch):
    def fail_once(*_):
        monkeypatch.setattr(fetcher, "load_large_arguments", store.load_large_arguments)
        raise psycopg.OperationalError

    monkeypatch.setattr(fetcher, "load_large_arguments", fail_once)
    work = declare("tests.work")(lambda text: None)
    for queue in ("first", "second"):
        work.using(queue=queue).enqueue(make_random(100_000))

    run_until_empty("first,second")

    assert ArchivedJob.objects.filter(state=JobState.COMPLETED, attempt=1).count() == Execution.objects.count() == 2


def test_a_transfer_leaves_nothing_behind_in_a_tests_transaction(db, declare):
    echo = declare("tests.work")(lambda text: text or None)
    with closing(connection.cursor()) as cursor, freezegun.freeze_time():
        cursor.execute("set local statement_timeout = '77s'")
        for size in (1_000_000, 300_000, 0):
            handle = echo.enqueue("x" * size)
            run_jobs()
            assert handle.result() == ("x" * size or None)
        assert cursor.execute("show statement_timeout").fetchone() == ("77s",)


@pytest.fixture
def slow_pieces(monkeypatch):
    """Every transfer counts as slow."""
    monkeypatch.setattr(transfers, "_DELAY_SECONDS", 0.0)
    monkeypatch.setattr(transfers, "_STOP_SECONDS", 0.0)


@pytest.mark.usefixtures("only_pieces")
@pytest.mark.parametrize("size", [16_384, UPLOAD_BYTES, DOWNLOAD_BYTES])
@pytest.mark.parametrize("character", ["x", "\\", "é", "\N{SNAKE}"])
def test_values_that_end_near_the_end_of_a_piece_arrive_whole(declare, run_until_empty, size, character):
    count = (size - len('{"text": ""}')) // len(json.dumps(character, ensure_ascii=False).encode()[1:-1])
    echo, texts = declare("tests.echo")(lambda text: text), [character * (count + more) for more in (-1, 0, 1)]
    handles = [echo.enqueue(text) for text in texts]

    run_until_empty(concurrency=1)

    assert [each.result() == text for each, text in zip(handles, texts, strict=True)] == [True] * 3


@pytest.mark.parametrize("name", ["fetch_arguments", "upload_results"])
def test_between_pieces_the_worker_is_alive_and_locks_no_row(declare, start, rows, monkeypatch, name):
    def observe(gateway, sent, params=None):
        found = fetch(gateway, sent, params)
        if sent == name:
            wait_until(lambda: workers, "the test has the worker")
            xid = rows.one("select backend_xid from pg_stat_activity where pid = %s", gateway.process_id)
            seen.append((workers[0].worker.health.iterated_at, xid))
        return found

    fetch, seen, workers = Gateway.fetch, [], []
    monkeypatch.setattr(Gateway, "fetch", observe)
    declare("tests.echo", keep="failures")(lambda text: text).enqueue("x" * 3 * DOWNLOAD_BYTES)

    workers.append(start(until_empty=True))
    workers[0].join()

    times, xids = zip(*seen, strict=True)
    assert len(set(times)) == len(seen) > 3
    assert set(xids) == {None}


@pytest.mark.usefixtures("slow_pieces")
def test_a_job_is_overdue_only_long_after_its_workers_last_slow_transfer(declare, start, gate, gateway, settings):
    settings.PGBROKER = {"HEARTBEAT_SECONDS": 0.5}
    declare("tests.work", timeout=600)(lambda text: gate.wait()).enqueue(make_random(100_000))
    worker = start().worker
    gate.wait_until_arrived()
    wait_until(lambda: Worker.objects.get().delayed_at, "a heartbeat reports the delay")
    gateway.connection.execute("update pgbroker.job set started_at = now() - interval '1 hour'")

    assert find_overdue_jobs(gateway, 10, 40) == []
    gateway.connection.execute("update pgbroker.job set started_at = now() - interval '2 hours'")
    assert find_overdue_jobs(gateway, 10, 40), "recurring delays don't add up without end"
    gateway.connection.execute("update pgbroker.job set started_at = now() - interval '1 hour'")
    worker.session.transfers._delayed_at -= 3_000
    wait_until(lambda: find_overdue_jobs(gateway, 10, 40), "it is overdue")


@pytest.mark.usefixtures("slow_pieces")
@pytest.mark.parametrize(
    ("name", "request_name", "state", "calls"),
    [
        ("fetch_arguments", "request_drain", JobState.PENDING, 0),
        ("upload_results", "request_drain", JobState.COMPLETED, 1),
        pytest.param(
            "upload_results",
            "request_abort",
            JobState.RUNNING,
            1,
            marks=pytest.mark.expects_errors(*CONNECTION_ERRORS, "job.left_behind"),
        ),
    ],
)
def test_a_signal_during_a_slow_transfer(declare, start, monkeypatch, caplog, *, name, request_name, state, calls):
    def signal(gateway, sent, params=None):
        if sent == name:
            wait_until(lambda: workers, "the test has the worker")
            getattr(workers[0].worker.stopping, request_name)()
        return fetch(gateway, sent, params)

    fetch, called, workers = Gateway.fetch, [], []
    monkeypatch.setattr(Gateway, "fetch", signal)
    handle = declare("tests.echo")(lambda text: called.append(1) or text).enqueue("x" * 3 * DOWNLOAD_BYTES)

    workers.append(start())
    workers[0].join()

    found = Job.objects.filter(id=handle.id).first() or ArchivedJob.objects.get()
    assert (found.state, found.attempt, len(called)) == (state, calls, calls)
    events = {getattr(each, "event", None) for each in caplog.records}
    assert ("worker.database_lost" in events) == (request_name == "request_abort")


def test_a_jobs_statement_timeout_does_not_apply_to_reading_results(declare, run_until_empty, monkeypatch):
    def read_timeout():
        return connection.cursor().execute("show statement_timeout").fetchone()[0]

    seen, find = [], parent_results.find_parent_results
    monkeypatch.setattr(
        parent_results, "find_parent_results", lambda *a, **k: seen.append(read_timeout()) or find(*a, **k)
    )
    first = declare("tests.first")(lambda: 7)
    second = declare("tests.second", statement_timeout=41)(lambda ctx: seen.extend([len(ctx.results), read_timeout()]))
    chain(first.s(), second.s()).enqueue()

    run_until_empty()

    assert seen == ["0", 1, "41s"]
