"""Test ID reuse after a restore or failover while a worker stays connected, as it does behind a pooler."""

import threading
from uuid import uuid4

import pytest

from django_pgbroker import JobState, enqueue
from django_pgbroker.models import Job, Worker
from django_pgbroker.store.leases import find_claims_of_worker
from django_pgbroker.store.workers import mark_worker_stopped, record_heartbeat
from django_pgbroker.worker.leases import LEASES_NOT_KEPT
from tests.maintenance.waiting import wait_until


@pytest.fixture(autouse=True)
def quick_heartbeats(settings, tolerate_late_heartbeats):
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1, "LEASE_SECONDS": 120, "HEARTBEAT_SECONDS": 0.5, "DRAIN_SECONDS": 10}


def test_old_handler_cannot_write_to_new_job_with_same_id(declare, start, gate, rows):
    release_old, keys, tokens = threading.Event(), {}, {}

    @declare()
    def charge(ctx, order):
        keys[order], tokens[order] = ctx.idempotency_key, ctx.lease_token
        if order == "new":
            return gate.wait() or order
        gate.arrived.release()
        assert release_old.wait(60)
        ctx.progress(1, 2)
        ctx.save_cursor("old")
        return order

    sequence = rows.one("select nextval('pgbroker.lease_token_seq')")
    old = charge.enqueue("old")
    old_worker = start(concurrency=1)
    gate.wait_until_arrived()
    old_worker.worker.stopping.request_drain()
    rows.run("delete from pgbroker.job")
    rows.run("delete from pgbroker.job_payload")
    rows.run("select setval('pgbroker.job_id_seq', 1, false), setval('pgbroker.lease_token_seq', %s)", sequence)
    new = charge.enqueue("new")
    start()
    gate.wait_until_arrived()

    release_old.set()
    old_worker.join()

    assert new.id == old.id
    assert keys["new"] != keys["old"]
    assert Job.objects.get().lease_token == tokens["new"] != tokens["old"]
    assert rows.one("select (select count(*) from pgbroker.job_step) + count(*) from pgbroker.job_progress") == 0
    gate.open()
    wait_until(lambda: new.status() is JobState.COMPLETED, "the new job completes")
    assert rows.one("select result from pgbroker.archived_job") == "new"


def test_a_worker_cannot_use_the_row_of_another_worker_with_its_id(broker_database, gateway, rows):
    worker_id, mine, theirs = rows.worker(), str(uuid4()), str(uuid4())
    rows.run("update pgbroker.worker set registration = %s", theirs)
    rows.job(rows.queue(), JobState.RUNNING, worker_id=worker_id)
    heartbeat = {"running_count": 0, "concurrency": 1, "wall_clock": 0.0}

    mark_worker_stopped(gateway, worker_id, "stopped", mine)

    assert Worker.objects.get().stopped_at is None
    assert record_heartbeat(gateway, worker_id, registration=mine, **heartbeat) is None
    assert not find_claims_of_worker(gateway, worker_id, mine)
    assert record_heartbeat(gateway, worker_id, registration=theirs, **heartbeat)
    assert find_claims_of_worker(gateway, worker_id, theirs)


def test_a_worker_whose_id_was_taken_registers_again(declare, start, rows):
    ping = declare("tests.ping")(lambda: None)
    worker = start()
    wait_until(Worker.objects.exists, "the worker registers")

    rows.run("update pgbroker.worker set registration = gen_random_uuid(), stop_requested_at = now()")
    handle = ping.enqueue()

    wait_until(lambda: handle.status() is JobState.COMPLETED, "the job completes")
    assert rows.one("select worker_id from pgbroker.execution") == 2
    assert worker.drain() == 0


@pytest.mark.parametrize("table", ["job_type", "queue"])
def test_worker_exits_without_claiming_when_type_or_queue_id_is_reused(declare, start, rows, table):
    runs = []
    declare("tests.ping")(lambda **_: runs.append("ping"))
    worker = start()
    wait_until(Worker.objects.exists, "the worker registers")

    with rows.gateway.transaction():
        rows.run("delete from pgbroker.worker")
        rows.job(rows.queue(), job_type_id=rows.job_type("tests.ping"))
        rows.run("update pgbroker.job_payload set version = 1")
        rows.run(f"update pgbroker.{table} set name = 'other' where name in ('default', 'tests.ping')")

    assert worker.join() == LEASES_NOT_KEPT
    assert (runs, Job.objects.get().attempt) == ([], 0)


def test_reused_tenant_id_resolves_to_current_name(declare, start, rows):
    tenants = []
    declare("tests.note")(lambda ctx: tenants.append(ctx.tenant))
    start()
    enqueue("tests.note", tenant="acme")
    wait_until(lambda: tenants, "the first job runs")

    rows.run("update pgbroker.tenant set name = 'globex' where name = 'acme'")
    enqueue("tests.note", tenant="globex")

    wait_until(lambda: len(tenants) == 2, "the second job runs")
    assert tenants == ["acme", "globex"]
