"""Test worker processes that connect through PgBouncer in transaction mode (B055)."""

import json
import signal
from collections import Counter

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution
from tests.fixtures.worker_logs import CONNECTION_ERRORS
from tests.maintenance.waiting import wait_until
from tests.pgbouncer.session_state import CLEAN, read_session_states
from tests.worker_processes import jobs
from tests.worker_processes.processes import SHORT_LEASE, ManageProcess

pytestmark = pytest.mark.slow

FAULTS = ("Traceback", "already exists", "does not exist", "lease.lost", "worker.database_lost", "maintenance.failed")

#: Session settings that other clients might leave on the pool's server connections.
LEFTOVER_SETTINGS = (
    "default_transaction_isolation = serializable",
    "enable_seqscan = on",
    "search_path = nowhere, public",
    "timezone = 'Asia/Tokyo'",
    "lock_timeout = '1ms'",
    "statement_timeout = '10s'",
)


def is_done(handles):
    finished = ArchivedJob.objects.filter(pk__in=[each.id for each in handles], state=JobState.COMPLETED)
    return finished.count() == len(handles)


def outcomes(handle):
    found = Execution.objects.filter(job_id=handle.id).order_by("lease_token")
    return [Outcome(execution.outcome) for execution in found]


def wait_until_all_log(workers, text, times):
    wait_until(
        lambda: all(worker.output.count(text) >= times for worker in workers), f"each worker logs {text}", seconds=30
    )


def assert_not_logged(workers, *faults):
    for worker in workers:
        for fault in faults:
            assert not worker.has_logged(fault), worker.output


def test_200_jobs_run_once_and_leave_no_session_state(bouncer, start, tracker, rows):
    workers = [start(bouncer, "--concurrency", "4", wait=False) for _ in range(4)]
    for worker in workers:
        worker.wait_until_ready()
    handles = [tracker.enqueue(jobs.quick) for _ in range(200)]
    wait_until(lambda: is_done(handles), "all have run", seconds=60)

    assert tracker.count("done") == 200
    assert set(Counter(Execution.objects.values_list("job_id", flat=True)).values()) == {1}
    assert set(Execution.objects.values_list("outcome", "attempt")) == {(Outcome.COMPLETED, 1)}
    states = read_session_states(bouncer)
    assert len(states) == bouncer.pool_size
    began_before = "select count(*) from pg_stat_activity where pid = any (%s) and backend_start < %s"
    last = ArchivedJob.objects.order_by("finished_at").last()
    assert rows.one(began_before, list(states), last.finished_at), "some of them have served the workers"
    assert list(states.values()) == [CLEAN] * len(states)
    assert_not_logged(workers, *FAULTS)
    for worker in workers:
        worker.send(signal.SIGTERM)
    assert [worker.wait() for worker in workers] == [0] * 4


def test_direct_listener_wakes_worker_before_next_poll(bouncer, start, tracker, rows):
    rarely = {"POLL_MIN_SECONDS": 60, "POLL_MAX_SECONDS": 60}
    worker = start(bouncer, "--concurrency", "1", LISTEN_DATABASE="direct", **rarely)
    listener = "select 1 from pg_stat_activity where application_name like 'pgbroker listener%%'"
    wait_until(lambda: rows.one(listener), "it listens")
    for _ in range(3):
        handle = tracker.enqueue(jobs.quick)
        wait_until(lambda handle=handle: handle.status() is JobState.COMPLETED, "the worker is notified", seconds=45)
    assert_not_logged([worker], *FAULTS, "listener.none")


@pytest.mark.parametrize("declared", [None, True])
def test_worker_without_listener_logs_once_and_polls(bouncer, start, tracker, rows, declared):
    worker = start(bouncer, "--concurrency", "1", TRANSACTION_POOLER=declared)
    for _ in range(3):
        handle = tracker.enqueue(jobs.quick)
        wait_until(lambda handle=handle: handle.status() is JobState.COMPLETED, "it polls")
    wait_until(lambda: worker.has_logged("listener.none"), "it has tested the pooler")
    assert (worker.output.count("listener.none"), worker.output.count("pooler=transaction")) == (1, 1)
    with bouncer.connect() as client:
        assert client.execute("select pg_listening_channels()").fetchall() == []
    assert_not_logged([worker], *FAULTS)


def test_drain_finishes_running_job_and_leaves_others_pending(bouncer, start, tracker):
    worker = start(bouncer, "--concurrency", "1")
    first = tracker.enqueue(jobs.gated, gate="open")
    wait_until(lambda: tracker.count("begun"), "it runs")
    others = [tracker.enqueue(jobs.quick) for _ in range(5)]
    worker.send(signal.SIGTERM)
    wait_until(lambda: worker.has_logged("worker.draining"), "it drains")
    tracker.open("open")
    assert worker.wait() == 0
    assert first.status() is JobState.COMPLETED
    assert {each.status() for each in others} == {JobState.PENDING}


def test_second_signal_releases_running_job(bouncer, start, tracker):
    worker = start(bouncer, "--concurrency", "1")
    handle = tracker.enqueue(jobs.stubborn)
    wait_until(lambda: tracker.count("begun"), "it runs")
    worker.send(signal.SIGTERM)
    wait_until(lambda: worker.has_logged("worker.draining"), "it drains")
    worker.send_again(signal.SIGTERM)
    assert worker.wait() == 1
    assert handle.status() is JobState.PENDING
    assert outcomes(handle) == [Outcome.INTERRUPTED]


def test_the_job_of_a_killed_worker_completes_elsewhere(bouncer, start, tracker):
    for worker in [start(bouncer, "--concurrency", "1", wait=False, **SHORT_LEASE) for _ in range(2)]:
        worker.wait_until_ready()
    handle = tracker.enqueue(jobs.kill_the_first_time)
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the other one completes it", seconds=30)
    assert outcomes(handle) == [Outcome.LOST, Outcome.COMPLETED]


@pytest.mark.expects_errors(*CONNECTION_ERRORS, "ProtocolViolation")
def test_no_job_is_lost_when_pooler_restarts_under_load(bouncer, start, tracker):
    workers = [start(bouncer, "--concurrency", "4", wait=False) for _ in range(2)]
    for worker in workers:
        worker.wait_until_ready()
    handles = []
    for times in (1, 2):
        done = tracker.count("done")
        handles += [tracker.enqueue(jobs.sleepy, seconds=0.1) for _ in range(100)]
        wait_until(lambda done=done: tracker.count("done") > done + 5, "they are at work")
        bouncer.kill()
        wait_until_all_log(workers, "worker.database_lost", times)
        bouncer.start()
        wait_until_all_log(workers, "worker.database_back", times)
    wait_until(lambda: all(each.status() >= JobState.COMPLETED for each in handles), "all have ended", seconds=60)
    completed = Execution.objects.filter(outcome=Outcome.COMPLETED).values_list("job_id", flat=True)
    assert max(Counter(completed).values()) == 1
    assert all(worker.is_alive for worker in workers)


@pytest.mark.expects_errors(*CONNECTION_ERRORS, "ProtocolViolation")
def test_no_job_is_lost_when_server_connections_are_killed(bouncer, start, tracker, rows):
    worker = start(bouncer, "--concurrency", "4")
    handles = [tracker.enqueue(jobs.sleepy, seconds=0.02) for _ in range(150)]
    own = [rows.one("select pg_backend_pid()")]
    for target in (10, 40, 70):
        wait_until(lambda target=target: tracker.count("done") > target, "it is at work", seconds=60)
        for pid in read_session_states(bouncer).keys() - own:
            rows.run("select pg_terminate_backend(%s::int, 30000)", pid)
    wait_until(lambda: all(each.status() >= JobState.COMPLETED for each in handles), "all have ended", seconds=60)
    completed = Execution.objects.filter(outcome=Outcome.COMPLETED).values_list("job_id", flat=True)
    assert max(Counter(completed).values()) == 1
    assert worker.is_alive


def test_three_workers_can_share_one_server_connection(start_bouncer, start, tracker):
    bouncer = start_bouncer(1)
    workers = [start(bouncer, "--concurrency", "4", wait=False) for _ in range(3)]
    for worker in workers:
        worker.wait_until_ready()
    handles = [tracker.enqueue(jobs.quick) for _ in range(100)]
    wait_until(lambda: is_done(handles), "all have run", seconds=60)
    assert tracker.count("done") == 100
    assert list(read_session_states(bouncer).values()) == [CLEAN]
    assert_not_logged(workers, *FAULTS)


def test_other_clients_session_settings_do_not_affect_worker(start_bouncer, start, tracker):
    bouncer = start_bouncer(1)
    worker = start(bouncer, "--concurrency", "2")
    with bouncer.connect() as other:
        for round_number in range(5):
            other.execute("; ".join(f"set {setting}" for setting in LEFTOVER_SETTINGS))
            handles = [tracker.enqueue(jobs.quick) for _ in range(10)]
            wait_until(lambda handles=handles: is_done(handles), f"round {round_number} has run", seconds=30)
    assert set(Execution.objects.values_list("outcome", "attempt")) == {(Outcome.COMPLETED, 1)}
    assert_not_logged([worker], *FAULTS)


def test_migrate_worker_and_doctor_run_through_pooler_on_new_database(bouncer, rows):
    rows.run("drop database if exists pgbroker_pooled")
    rows.run("create database pgbroker_pooled")
    database = {**bouncer.database, "NAME": "pgbroker_pooled"}
    more = {"DJANGO_SETTINGS_MODULE": "tests.pgbouncer.settings", "POOLER_DIRECT": json.dumps(bouncer.direct)}
    try:
        for arguments in [("migrate", "--verbosity", "0"), ("pgbroker_worker", "--until-empty"), ("pgbroker_doctor",)]:
            process = ManageProcess(arguments, {"TRANSACTION_POOLER": True}, database, more)
            assert process.wait(60) == 0 or arguments == ("pgbroker_doctor",), process.output
        assert "partitions" in process.output
        assert not process.has_logged("\nincomplete"), process.output
    finally:
        bouncer.kill()
        rows.run("drop database pgbroker_pooled with (force)")
