"""Test how a worker handles lost claims and job rows that other transactions have locked."""

import logging
import os
import socket
from contextlib import nullcontext
from unittest.mock import Mock

import pytest
from django.db import transaction

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Execution, Job
from django_pgbroker.runtime.stopping import Stopping
from django_pgbroker.store.claim import claim_jobs
from django_pgbroker.store.leases import reclaim_jobs
from django_pgbroker.worker.leases import LeaseKeeper
from django_pgbroker.worker.options import WorkerOptions, parse_queues
from django_pgbroker.worker.state import WorkerState
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

QUICK_LEASES = {
    "POLL_MIN_SECONDS": 0.001,
    "POLL_MAX_SECONDS": 0.01,
    "LEASE_SECONDS": 120,
    "HEARTBEAT_SECONDS": 1,
    "DRAIN_SECONDS": 1,
}

WORKER_BACKENDS = "datname = current_database() and application_name like 'pgbroker worker%%'"


@pytest.fixture(autouse=True)
def quick_leases(settings, tolerate_late_heartbeats):
    settings.PGBROKER = QUICK_LEASES


def lost(caplog):
    return [record.fields["token"] for record in caplog.records if getattr(record, "event", None) == "lease.lost"]


def events(caplog):
    return [getattr(record, "event", None) for record in caplog.records]


def wait_until_cycle_is_blocked(rows):
    waiting = f"select count(*) from pg_stat_activity where {WORKER_BACKENDS} and wait_event_type = 'Lock'"
    wait_until(lambda: rows.one(waiting), "a poll cycle waits for the lock")


def test_pending_result_of_lost_claim_does_not_finish_next_claim(declare, start, gate, other_gateway, rows):
    @declare()
    def quick():
        gate.wait()

    handle = quick.enqueue()
    worker = start(concurrency=2).worker
    gate.wait_until_arrived()
    with other_gateway.transaction():
        other_gateway.connection.execute("update pgbroker.job set lease_expires_at = now() - interval '1 s'")
        assert [taken.id for taken in reclaim_jobs(other_gateway, batch=10)] == [handle.id]
        other_gateway.connection.execute("update pgbroker.job set state = 0, available_at = now(), claim_order = now()")
        gate.open()
        wait_until(lambda: worker._pacer._busy_seconds > 0.1, "cycles are so far apart that each also polls for jobs")
        # A poll cycle reads this table after its acknowledgement finds the row locked and before it claims the job.
        other_gateway.connection.execute("lock table pgbroker.job_dependency in access exclusive mode")
        wait_until_cycle_is_blocked(rows)
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the job is done")
    outcomes = Execution.objects.order_by("lease_token").values_list("outcome", flat=True)
    assert list(outcomes) == [Outcome.LOST, Outcome.COMPLETED]


def test_lease_keeper_reports_token_of_lost_claim(declare, gateway, other_gateway, rows):
    @declare()
    def slow():
        """Never runs."""

    handle = slow.enqueue()
    reported = []
    queue_id, type_id = rows.one("select queue_id from pgbroker.job"), rows.one("select job_type_id from pgbroker.job")
    wanted = {"queue_id": queue_id, "job_type_ids": [type_id], "batch": 1, "lease_seconds": 60, "worker_id": 1}
    [old] = claim_jobs(gateway, **wanted)
    rows.run("update pgbroker.job set state = 0, lease_token = null")
    [new] = claim_jobs(other_gateway, **wanted)
    state = WorkerState(Stopping())
    state.in_flight.add([old])
    shared = Mock(borrow=lambda within: nullcontext(gateway))
    options, directory = WorkerOptions(parse_queues("default")), Mock(at_most_once_type_ids=())
    keeper = LeaseKeeper(Mock(options=options, worker_id=1, connections=shared, directory=directory), state)
    keeper.start(
        Mock(
            capacity=1, running_ids=set, mark_lost=lambda *claim: reported.append(claim), mark_cancelled=reported.append
        )
    )
    wait_until(lambda: reported, "the keeper has renewed")
    keeper.stop()
    keeper.join(60)
    assert reported == [(handle.id, old.lease_token)]
    assert new.lease_token > old.lease_token


def test_cycle_continuing_on_server_after_disconnect_leaks_no_claims(declare, start, rows, other_gateway, caplog):
    ran = []

    @declare(max_attempts=1)
    def quick(number):
        ran.append(number)

    def enqueue(numbers):
        with transaction.atomic():
            return [quick.enqueue(number=number) for number in numbers]

    worker = start(concurrency=4).worker
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        with other_gateway.transaction():
            other_gateway.connection.execute("lock table pgbroker.execution in access exclusive mode")
            enqueue(range(4))
            wait_until_cycle_is_blocked(rows)
            enqueue(range(4, 12))
            with socket.socket(fileno=os.dup(worker.session.gateway.connection.fileno())) as cut:
                cut.shutdown(socket.SHUT_RDWR)
            wait_until(lambda: "worker.database_lost" in events(caplog), "the worker has noticed")
            wait_until_cycle_is_blocked(rows)
        wait_until(lambda: not Job.objects.exists(), "all have finished")
    assert sorted(ran) == list(range(12))
    assert set(Execution.objects.values_list("outcome", flat=True)) == {Outcome.COMPLETED}
    assert lost(caplog) == []


def test_locked_row_is_retried_with_backoff_and_does_not_block_drain(declare, start, gate, other_gateway, caplog):
    @declare()
    def quick():
        gate.wait()

    quick.enqueue()
    worker = start(concurrency=1)
    gate.wait_until_arrived()
    with caplog.at_level(logging.INFO, "django_pgbroker"), other_gateway.transaction():
        other_gateway.connection.execute("select 1 from pgbroker.job for update")
        gate.open()
        wait_until(lambda: worker.worker._pacer._busy_seconds > 0.2, "the worker backs off")
        assert worker.drain() == 1, "a job was left until its lease expires"
    assert Job.objects.get().state == JobState.RUNNING
    assert "job.left_behind" in events(caplog)
