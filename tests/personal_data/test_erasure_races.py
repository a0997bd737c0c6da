"""Erasure while workers, producers and operators use the same rows."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import islice

import pytest
from django.db import connection, transaction

import django_pgbroker as broker
from django_pgbroker import models
from django_pgbroker.domain.personal_data.tables import TABLES
from django_pgbroker.maintenance.error_groups import ErrorAggregator
from django_pgbroker.operations.personal_data import selection
from django_pgbroker.operations.personal_data.erase import Erasure
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.maintenance import try_task_lock
from django_pgbroker.store.personal_data import lookup
from django_pgbroker.store.personal_data.rows import scan as scan_rows
from django_pgbroker.testing import run_jobs
from django_pgbroker.testing.worker import InlineWorker
from tests.maintenance.waiting import wait_until
from tests.management.processes import PROJECT, database_url
from tests.personal_data.sample_data import ADA, BOB, BY_MATCH, BY_TENANT, LARGE, erase, hold

pytestmark = [pytest.mark.oldest, pytest.mark.slow]


@contextmanager
def in_thread(function):
    def call():
        try:
            return function()
        finally:
            connection.close()

    with ThreadPoolExecutor(1) as pool:
        yield lambda: pool.submit(call)


def elsewhere(function):
    with in_thread(function) as begin:
        return begin().result()


def before_first(monkeypatch, method, function):
    original, pending = getattr(Erasure, method), [function]

    def replacement(*arguments):
        while pending:
            pending.pop()()
        return original(*arguments)

    monkeypatch.setattr(Erasure, method, replacement)


def wait_for_lock(rows, future):
    wait_until(lambda: future.done() or rows.one("select count(*) from pg_locks where not granted"), "it waits")
    assert not future.done()


@pytest.fixture
def worker(shop, gateway):
    declare_names("default")
    return InlineWorker(gateway, [])


@pytest.mark.parametrize("selector", [BY_TENANT, BY_MATCH])
def test_a_running_job_remains_until_it_has_stopped(shop, worker, other_gateway, selector):
    handle = shop.retry.using(tenant="acme").enqueue(email=ADA)
    claims = worker.claim()
    if selector == BY_MATCH:
        broker.cancel_job(handle.id, actor=ADA, reason=ADA)
    with other_gateway.transaction():
        other_gateway.execute(
            "record_step", {"id": handle.id, "token": claims[0].lease_token, "name": ADA, "result": "1", "types": None}
        )
        ran = erase(*selector)
    assert (ran.status, ran.json["remaining_jobs"], ran.json["problems"]) == (3, 1, [])

    worker.acknowledge(claims, worker.execute(claims))

    assert handle.status() is broker.JobState.CANCELLED
    assert erase(*selector).status == 0
    assert shop.find(ADA) == []


def test_a_worker_that_lost_its_lease_writes_nothing_back(shop, worker, gateway, rows):
    shop.die.enqueue(email=ADA)
    claims = worker.claim()
    outcomes = worker.execute(claims)
    rows.run("update pgbroker.job set state = 0, lease_token = null")
    assert erase(*BY_MATCH).status == 0

    worker.execute(claims)
    acknowledge_jobs(gateway, outcomes)

    assert shop.find(ADA) == []


@pytest.mark.parametrize("action", ["redrive", "clone", "edit"])
def test_an_action_just_before_the_deletion_is_erased_too(shop, monkeypatch, action):
    job_id, why = shop.die.enqueue(email=ADA).id, {"actor": "ops", "reason": ADA}
    run_jobs(raise_errors=False)
    actions = {
        "redrive": lambda: broker.redrive_jobs(job_id, **why),
        "clone": lambda: broker.clone_job(job_id, **why),
        "edit": lambda: broker.edit_job(job_id, {"email": [ADA, LARGE]}, **why),
    }
    before_first(monkeypatch, "_delete_jobs", lambda: elsewhere(actions[action]))
    assert erase(*BY_MATCH).status == 0
    assert shop.find(ADA) == []


def test_a_job_that_gets_other_arguments_after_the_scan_is_kept(shop, monkeypatch):
    handle = shop.echo.enqueue(ADA)
    before_first(monkeypatch, "_commit", lambda: broker.edit_job(handle.id, {"email": BOB}, actor="ops"))
    assert erase(*BY_MATCH).status == 0
    assert (handle.status(), shop.find(ADA)) == (broker.JobState.PENDING, [])


def test_open_transactions_keep_their_jobs_and_files(shop):
    dead = shop.die.enqueue(email=ADA)
    run_jobs(raise_errors=False)
    with transaction.atomic():
        broker.redrive_jobs(dead.id, actor="ops")
        shop.echo.enqueue(BOB, LARGE)
        assert elsewhere(lambda: erase(*BY_MATCH)).json["remaining_jobs"] == 1
    assert models.JobPayload.objects.get(job_id=dead.id).arguments == {"email": ADA}
    assert len(shop.files()) == 1


def test_a_producer_that_keeps_enqueueing_is_reported(shop, monkeypatch):
    original = Erasure._erase
    monkeypatch.setattr(Erasure, "_erase", lambda *given: (original(*given), shop.echo.enqueue(ADA)))
    shop.echo.enqueue(ADA)
    assert erase(*BY_MATCH).status == 3


def test_a_scan_ends_although_rows_keep_arriving(shop):
    shop.echo.using(tags=["a"]).enqueue()
    for scan in (lookup.scan_jobs(CallerGateway(), None, None), scan_rows(CallerGateway(), TABLES["job_tag"])):
        assert len([shop.echo.using(tags=["a"]).enqueue() for _ in islice(scan, 9)]) < 9


def test_an_error_that_is_being_copied_to_its_group_is_erased(shop, worker, other_gateway, rows):
    shop.die.enqueue(email=ADA)
    claims = worker.claim()
    worker.acknowledge(claims, worker.execute(claims))
    with in_thread(lambda: erase(*BY_MATCH)) as begin, other_gateway.transaction():
        assert try_task_lock(other_gateway, ErrorAggregator.name)
        assert ErrorAggregator().tick(other_gateway, 10).moved
        wait_for_lock(rows, begin())
    assert shop.find(ADA) == []


def test_a_completed_job_stays_until_its_dependents_are_released(shop, worker, other_gateway, rows):
    parent = shop.echo.enqueue(ADA)
    child = shop.echo.using(depends_on=[parent]).enqueue(BOB)
    [claim] = worker.claim()
    rows.run("select pgbroker.complete_job(%s, %s, 1, null, null)", parent.id, claim.lease_token)
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.job for update")
        assert erase(*BY_MATCH).json["remaining_jobs"] == 1
    assert erase(*BY_MATCH).status == 0
    assert child.status() is broker.JobState.PENDING


def test_a_hold_waits_for_the_current_batch_and_stops_the_next(shop, monkeypatch, rows):
    monkeypatch.setattr(selection, "BATCH", 1)
    for _ in range(3):
        shop.echo.using(tenant="acme").enqueue(ADA)
    run_jobs()
    with in_thread(lambda: hold("acme")) as begin:
        before_first(monkeypatch, "_delete_jobs", lambda: wait_for_lock(rows, begin()))
        ran = erase(*BY_TENANT)
    assert (ran.status, ran.json["held_tenants"]) == (3, ["acme"])
    assert models.ArchivedJob.objects.count() == models.Execution.objects.count() == 2


def test_concurrent_erasures_with_busy_worker_stay_consistent(shop, start, monkeypatch):
    monkeypatch.setattr(selection, "BATCH", 10)
    with broker.run_group("everyone") as group:
        for email in [ADA, BOB] * 40:
            first = shop.echo.using(group=group).enqueue(email)
            shop.die.using(group=group, depends_on=[first]).enqueue(email=email)
    start()
    with in_thread(lambda: erase(*BY_MATCH)) as begin:
        other = begin()
        assert {erase(*BY_MATCH).status, other.result().status} <= {0, 3, 5}
    wait_until(lambda: erase(*BY_MATCH).json["is_complete"], "the running jobs have stopped")
    wait_until(lambda: not models.Job.objects.exists(), "the other jobs have run")
    run_jobs()
    assert shop.find(ADA) == []
    assert (models.ArchivedJob.objects.count(), models.DeadLetter.objects.count()) == (80, 40)
    assert sum(models.ErrorGroup.objects.values_list("dead_count", flat=True)) == group.progress().failed == 40
    assert group.progress().is_finished


def test_an_erasure_that_is_killed_inside_a_batch_can_be_repeated(shop, rows, other_gateway):
    broker.enqueue_many([shop.echo.using(tags=[ADA]).s(ADA)] * (2 * selection.BATCH))
    command = [sys.executable, "manage.py", "pgbroker_erase", *BY_MATCH, "--yes"]
    environment = os.environ | {"DATABASE_URL": database_url(), "PGAPPNAME": "erasure"}
    sessions = "select count(*) from pg_stat_activity where application_name = 'erasure'"
    with other_gateway.transaction():
        # The oldest job is in the second batch.
        other_gateway.connection.execute("select from pgbroker.job_tag order by job_id limit 1 for update")
        with subprocess.Popen(command, cwd=PROJECT, env=environment) as process:
            try:
                wait_until(lambda: rows.one(f"{sessions} and wait_event = 'transactionid'"), "the erasure waits")
            finally:
                process.kill()
    wait_until(lambda: not rows.one(sessions), "its transaction is rolled back")

    assert models.ArchivedJob.objects.count() == models.JobTag.objects.count() == selection.BATCH
    assert erase(*BY_MATCH).status == 0
    assert shop.find(ADA) == []
