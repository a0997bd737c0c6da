"""Test retention rules racing with legal holds, redrives and each other, in both orders."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import connection, transaction

import django_pgbroker as broker
from django_pgbroker import models
from django_pgbroker.conf import get_settings
from django_pgbroker.maintenance.error_groups import ErrorGroupPruner
from django_pgbroker.maintenance.retention import (
    AuditPruner,
    HistoryPruner,
    PartitionPruner,
    WorkflowPruner,
    apply_rules_now,
)
from django_pgbroker.maintenance.tenant_retention import HeldPartitionPruner, HistoryQuotaPruner
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.personal_data.holds import place_hold
from django_pgbroker.store.retention import Pass, list_job_partitions, purge_batch
from tests.maintenance.connections import stopped_in_mid_statement
from tests.maintenance.waiting import wait_until
from tests.personal_data.sample_data import ADA, hold
from tests.retention.history import MIN_RETENTION, kept, maintain

pytestmark = pytest.mark.oldest


@pytest.fixture
def dead(history, shop):
    history.configure(**MIN_RETENTION)
    job = shop.die.using(tags=["a"]).enqueue(email=ADA)
    history.age(2)
    return job.id


def closing_connection(function, *arguments, **options):
    try:
        return function(*arguments, **options)
    finally:
        connection.close()


def is_intact(job_id):
    rows = [model.objects.filter(job_id=job_id) for model in (models.Execution, models.JobStep, models.JobTag)]
    return models.Job.objects.filter(id=job_id).exists() and all(each.exists() for each in rows)


@pytest.mark.parametrize(
    "purge", [lambda: maintain(HistoryPruner), lambda: maintain(AuditPruner), lambda: apply_rules_now("default")]
)
def test_a_purge_waits_for_a_hold_that_is_being_placed(dead, history, rows, purge, monkeypatch):
    monkeypatch.setattr("django_pgbroker.maintenance.runner._LOCK_TIMEOUT", "30s")
    broker.pause_queue("default", actor="ops")
    history.age(2)
    with ThreadPoolExecutor(1) as pool:
        with transaction.atomic():
            place_hold(CallerGateway(), 1, "ops", "case 7")
            purging = pool.submit(purge)
            wait_until(lambda: purging.done() or rows.has_lock_waiter(), "the purge waits")
        purging.result(60)
    assert (kept(), models.AuditEntry.objects.count()) == ({dead}, 1)


@pytest.mark.parametrize(
    "task", [PartitionPruner, HeldPartitionPruner, HistoryQuotaPruner, WorkflowPruner, ErrorGroupPruner]
)
def test_nothing_is_deleted_for_a_tenant_whose_hold_commits_during_a_task(history, shop, rows, task, monkeypatch):
    monkeypatch.setattr("django_pgbroker.maintenance.runner._LOCK_TIMEOUT", "30s")
    monkeypatch.setattr("django_pgbroker.store.retention._LOCK_TIMEOUT", "set local lock_timeout = '30s'")
    history.set_quotas({"*": {"max_history_jobs": 1}})
    shop.retry.enqueue(email=ADA)
    ids = {shop.echo.using(tenant=name).enqueue().id for name in ("default", "default", "acme")}
    broker.send_signal("old")
    history.age(200)
    if task is HeldPartitionPruner:
        hold("acme")
    with ThreadPoolExecutor(1) as pool:
        with transaction.atomic():
            place_hold(CallerGateway(), 1, "ops", "case 7")
            purging = pool.submit(maintain, task)
            wait_until(lambda: purging.done() or rows.has_lock_waiter(), "the task waits")
        purging.result(60)
    counts = [model.objects.count() for model in (models.Execution, models.Signal, models.ErrorGroup)]
    assert (kept(), counts) == (ids, [4, 1, 1])


def test_a_hold_is_only_confirmed_after_the_batch_in_progress(dead, gateway, rows):
    with ThreadPoolExecutor(1) as pool:
        with gateway.transaction():
            HistoryPruner().tick(gateway, 10)
            placing = pool.submit(closing_connection, hold, "default")
            wait_until(lambda: placing.done() or rows.has_lock_waiter(), "the hold waits")
            assert not placing.done()
        assert placing.result(60).status == 0


def test_uncommitted_redrive_keeps_its_job(dead):
    with transaction.atomic():
        broker.redrive_jobs([dead], actor="ops")
        maintain()
    assert is_intact(dead)


def test_a_redrive_that_commits_after_the_snapshot_keeps_its_job(dead, history, gateway, rows):
    rows.run("update pgbroker.archived_job set finished_at = finished_at - interval '2 days'")
    arguments = (gateway, get_settings().retention_policy, list_job_partitions(gateway)[0], Pass(history.clock.now()))
    transaction.set_autocommit(False)
    try:
        broker.redrive_jobs([dead], actor="ops")
        with stopped_in_mid_statement(rows, lambda: purge_batch(*arguments, 10)) as results:
            transaction.commit()
    finally:
        transaction.rollback()
        transaction.set_autocommit(True)
    [(changed, progress)] = results
    assert (changed, progress.has_skipped, is_intact(dead)) == (0, True, True)


def test_a_redrive_that_comes_second_finds_no_job(dead, gateway, rows):
    with ThreadPoolExecutor(1) as pool:
        with gateway.transaction():
            HistoryPruner().tick(gateway, 10)
            redriving = pool.submit(closing_connection, broker.redrive_jobs, [dead], actor="ops")
            wait_until(rows.has_lock_waiter, "the redrive waits")
        assert redriving.result(60).changed == 0
    assert (kept(), models.Job.objects.count()) == (set(), 0)


def test_the_command_and_a_worker_delete_a_job_once(dead, gateway):
    with gateway.transaction():
        HistoryPruner().tick(gateway, 10)
        apply_rules_now("default")
    assert [each.died for each in models.ErrorDelta.objects.all()] == [-1]
