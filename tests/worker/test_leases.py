"""Test that leases are renewed while jobs run and that a lost claim can't write (B040, B050, B062)."""

import logging
import threading

import pytest
from django.db import transaction

from django_pgbroker import pause_queue
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.store.leases import reclaim_jobs
from tests.maintenance.waiting import wait_until
from tests.messages import mentions

QUICK_LEASES = {"POLL_MAX_SECONDS": 0.1, "LEASE_SECONDS": 120, "HEARTBEAT_SECONDS": 0.5, "DRAIN_SECONDS": 10}

BACKENDS = "select pid from pg_stat_activity where datname = current_database() and application_name like "
HEARTBEAT = f"{BACKENDS} 'pgbroker listener%%'"
WORKER_BACKENDS = f"{BACKENDS} 'pgbroker worker%%'"


@pytest.fixture(autouse=True)
def quick_leases(settings, tolerate_late_heartbeats):
    settings.PGBROKER = QUICK_LEASES


def events(caplog, *names):
    return [record.event for record in caplog.records if getattr(record, "event", None) in names]


@pytest.fixture
def reclaim_job(rows):
    """Return a function that expires a job's lease and reclaims the job from another connection."""

    def reclaim_job(handle):
        def reclaim():
            rows.run("update pgbroker.job set lease_expires_at = now() - interval '1 s' where id = %s", handle.id)
            return [taken.id for taken in reclaim_jobs(rows.gateway, batch=10)] == [handle.id]

        wait_until(reclaim, "the job is reclaimed before its worker renews the lease")

    return reclaim_job


def outcomes(handle):
    found = Execution.objects.filter(job_id=handle.id).order_by("lease_token")
    return [Outcome(execution.outcome) for execution in found]


def test_job_that_outlives_several_leases_runs_once(declare, start, gate, rows):
    @declare()
    def slow():
        gate.wait()

    handle = slow.enqueue()
    start()
    gate.wait_until_arrived()
    renewed = "select lease_expires_at > now() + interval '60 s' from pgbroker.job"
    for _ in range(3):
        rows.run("update pgbroker.job set lease_expires_at = now() + interval '30 s'")
        wait_until(lambda: rows.one(renewed), "the lease is renewed")
    assert reclaim_jobs(rows.gateway, batch=10) == []
    assert rows.one("select started_at is not null from pgbroker.job")
    gate.open()
    wait_until(lambda: handle.status() is JobState.COMPLETED, "it finished")
    assert outcomes(handle) == [Outcome.COMPLETED]


def test_claims_behind_stuck_handler_are_released_without_using_attempt(declare, start, gate, rows):
    @declare()
    def quick(number):
        if number == 300:
            gate.wait()

    with transaction.atomic():
        for number in range(400):
            quick.enqueue(number=number)
    start(concurrency=1)
    gate.wait_until_arrived()
    wait_until(
        lambda: rows.one("select count(*) from pgbroker.job where state = 1") == 1,
        "only the running job is still claimed",
    )
    start(concurrency=1)
    wait_until(lambda: rows.one("select count(*) from pgbroker.job") == 1, "the other worker ran all the others")
    assert rows.one("select count(*) from pgbroker.execution where attempt = 1 and outcome = 1") == 399


def test_renewal_resumes_after_connection_loss(declare, start, gate, rows, caplog):
    @declare()
    def slow():
        gate.wait()

    handle = slow.enqueue()
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        start()
        gate.wait_until_arrived()
        for _ in range(2):
            wait_until(lambda: rows.one(HEARTBEAT), "the heartbeat is connected")
            rows.run(f"select pg_terminate_backend(pid, 5000) from ({HEARTBEAT}) as victim")
        expires = rows.one("select lease_expires_at from pgbroker.job")
        wait_until(lambda: rows.one("select lease_expires_at > %s from pgbroker.job", expires), "the lease is extended")
        assert reclaim_jobs(rows.gateway, batch=10) == []
        gate.open()
        wait_until(lambda: handle.status() is JobState.COMPLETED, "it finished")
    assert outcomes(handle) == [Outcome.COMPLETED]
    assert events(caplog, "lease.lost") == []


def test_locked_job_row_does_not_block_other_renewals(declare, start, gate, rows, other_gateway):
    @declare()
    def slow():
        gate.wait()

    held, other = slow.enqueue(), slow.enqueue()
    start(concurrency=2)
    gate.wait_until_arrived(2)
    with other_gateway.transaction():
        other_gateway.connection.execute("select 1 from pgbroker.job where id = %s for update", [held.id])
        before = rows.one("select lease_expires_at from pgbroker.job where id = %s", other.id)
        renewed = "select lease_expires_at > %s::timestamptz from pgbroker.job where id = %s"
        for _ in range(2):
            wait_until(lambda before=before: rows.one(renewed, before, other.id), "the other lease is renewed")
            before = rows.one("select lease_expires_at from pgbroker.job where id = %s", other.id)
    gate.open()
    wait_until(lambda: not Job.objects.exists(), "both finished")
    assert outcomes(held) == outcomes(other) == [Outcome.COMPLETED]


def test_lost_lease_stops_handler_and_its_result_is_rejected(declare, start, gate, reclaim_job, caplog):
    stopped = threading.Event()

    @declare(queue="lost")
    def slow(ctx):
        gate.wait()
        wait_until(ctx.should_stop, "the handler is asked to stop")
        stopped.set()
        return "of a zombie"

    handle = slow.enqueue()
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        worker = start("lost")
        gate.wait_until_arrived()
        pause_queue("lost", actor="test")
        reclaim_job(handle)
        gate.open()
        wait_until(stopped.is_set, "the handler ended")
        wait_until(lambda: len(events(caplog, "lease.lost")) == 2, "the loss and the refusal are logged")
        worker.drain()
    assert handle.status() in {JobState.PENDING, JobState.SCHEDULED}
    assert outcomes(handle) == [Outcome.LOST]
    lost = [record for record in caplog.records if getattr(record, "event", None) == "lease.lost"]
    assert {record.fields["job"] for record in lost} == {handle.id}
    assert mentions(lost[-1].getMessage(), Outcome.COMPLETED.label)


def test_failure_of_lost_claim_does_not_use_another_attempt(declare, start, gate, reclaim_job):
    @declare(queue="lost", max_attempts=2)
    def slow():
        gate.wait()
        raise ValueError("of a zombie")

    handle = slow.enqueue()
    worker = start("lost")
    gate.wait_until_arrived()
    pause_queue("lost", actor="test")
    reclaim_job(handle)
    gate.open()
    worker.drain()
    assert Job.objects.get(pk=handle.id).attempt == 1
    assert outcomes(handle) == [Outcome.LOST]


def test_late_result_does_not_affect_other_workers_claim(declare, start, reclaim_job, caplog):
    runs, release = [], [threading.Event(), threading.Event()]

    @declare()
    def slow():
        number = len(runs)
        runs.append(number)
        assert release[number].wait(60)
        return f"run {number}"

    handle = slow.enqueue()
    start(concurrency=1)
    wait_until(lambda: runs == [0], "it runs")
    reclaim_job(handle)
    start(concurrency=1)
    wait_until(lambda: runs == [0, 1], "another worker runs it")
    token = Job.objects.get(pk=handle.id).lease_token
    release[0].set()
    wait_until(
        lambda: any(mentions(line, "lease.lost", Outcome.COMPLETED.label) for line in caplog.messages),
        "the result of the first run is rejected",
    )
    job = Job.objects.get(pk=handle.id)
    assert (job.state, job.lease_token) == (JobState.RUNNING, token)
    release[1].set()
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the second run counts")
    assert handle.result() == "run 1"
    assert outcomes(handle) == [Outcome.LOST, Outcome.COMPLETED]


def test_worker_that_claims_lost_job_again_keeps_only_second_result(declare, start, reclaim_job, caplog, settings):
    # With heartbeats this far apart, the worker only learns of the lost lease from the second claim.
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1, "LEASE_SECONDS": 600, "HEARTBEAT_SECONDS": 300}
    runs, release = [], [threading.Event(), threading.Event()]
    stops = {}

    @declare()
    def slow(ctx):
        number = len(runs)
        runs.append(ctx.lease_token)
        assert release[number].wait(60)
        stops[number] = ctx.should_stop()
        return f"run {number}"

    handle = slow.enqueue()
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        worker = start(concurrency=2)
        wait_until(lambda: len(runs) == 1, "it runs")
        reclaim_job(handle)
        wait_until(lambda: len(runs) == 2, "the same worker runs it again", seconds=30)
        release[0].set()
        wait_until(lambda: 0 in stops, "the first run ended")
        wait_until(lambda: events(caplog, "lease.lost"), "its result is rejected")
        assert handle.status() is JobState.RUNNING
        release[1].set()
        wait_until(lambda: handle.status() is JobState.COMPLETED, "the second run counts")
        worker.drain()
    assert handle.result() == "run 1"
    assert outcomes(handle) == [Outcome.LOST, Outcome.COMPLETED]
    assert stops == {0: True, 1: False}


def test_results_of_two_claims_of_one_job_can_arrive_together(declare, start, reclaim_job, gate):
    runs = []

    @declare()
    def slow():
        runs.append(1)
        gate.wait()
        return len(runs)

    handle = slow.enqueue()
    worker = start(concurrency=2)
    gate.wait_until_arrived()
    reclaim_job(handle)
    gate.wait_until_arrived()
    gate.open()
    wait_until(lambda: handle.status() is JobState.COMPLETED, "it is done")
    assert worker.drain() == 0
    assert outcomes(handle) == [Outcome.LOST, Outcome.COMPLETED]


def test_result_is_recorded_once_job_row_is_unlocked(declare, start, gate, rows, other_gateway):
    @declare()
    def slow():
        gate.wait()
        return "kept"

    handle, other = slow.enqueue(), slow.enqueue()
    start(concurrency=2)
    gate.wait_until_arrived(2)
    with other_gateway.transaction():
        other_gateway.connection.execute("select 1 from pgbroker.job where id = %s for update", [handle.id])
        gate.open()
        wait_until(lambda: other.status() is JobState.COMPLETED, "its neighbour is recorded")
        assert handle.status() is JobState.RUNNING
    wait_until(lambda: handle.status() is JobState.COMPLETED, "it is recorded")
    assert handle.result() == "kept"
    assert outcomes(handle) == [Outcome.COMPLETED]


def test_job_finishing_while_interruption_waits_for_lock_is_recorded_once(
    declare, start, gate, other_gateway, *, settings, monkeypatch
):
    settings.PGBROKER = {**QUICK_LEASES, "DRAIN_SECONDS": 0.1}
    monkeypatch.setattr("django_pgbroker.worker.shutdown._LAST_SECONDS", 60)

    @declare()
    def slow():
        gate.wait()
        return "done after all"

    handle = slow.enqueue()
    worker = start(concurrency=1)
    gate.wait_until_arrived()
    with other_gateway.transaction():
        other_gateway.connection.execute("select 1 from pgbroker.job where id = %s for update", [handle.id])
        worker.worker.stopping.request_drain()
        wait_until(lambda: worker.worker._state.in_flight.has_results or not worker.is_alive, "the interruption waits")
        gate.open()
        wait_until(lambda: not worker.worker._pools.running_ids(), "the handler ended")
        wait_until(worker.worker._state.inbox._items.empty, "the result has arrived")
    assert worker.join() == 0
    assert outcomes(handle) in ([Outcome.INTERRUPTED], [Outcome.COMPLETED])
    assert handle.status() in {JobState.PENDING, JobState.COMPLETED}


def test_worker_reconnects_and_records_results_after_connection_loss(declare, start, gate, rows, caplog):
    @declare()
    def slow():
        gate.wait()
        return "kept"

    handle = slow.enqueue()
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        start(concurrency=1)
        gate.wait_until_arrived()
        rows.run(f"select pg_terminate_backend(pid, 5000) from ({WORKER_BACKENDS}) as victim")
        gate.open()
        wait_until(lambda: handle.status() is JobState.COMPLETED, "it is recorded on a new connection")
        wait_until(lambda: events(caplog, "worker.database_back"), "the worker logs that the database is back")
    assert outcomes(handle) == [Outcome.COMPLETED]
    assert ArchivedJob.objects.get(pk=handle.id).attempt == 1
    assert events(caplog, "worker.database_lost", "worker.database_back") == [
        "worker.database_lost", "worker.database_back",
    ]  # fmt: skip
