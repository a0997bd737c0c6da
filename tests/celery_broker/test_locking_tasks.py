"""A task that takes a lock when it is sent, as with celery-singleton and celery-once, outlasts a rollback."""

from unittest import mock

import pytest
from celery import Task
from django.db import connection, transaction

from django_pgbroker import tenant
from django_pgbroker.models import Job
from django_pgbroker.testing import run_jobs
from tests.celery_broker.helpers import declare


def make_base(module, hook="on_success"):
    locks = set()

    def apply_async(self, *args, **kwargs):
        if self.name not in locks:
            locks.add(self.name)
            Task.apply_async(self, *args, **kwargs)

    def release(self, *_):
        locks.discard(self.name)

    return type("Base", (Task,), {"__module__": module, "apply_async": apply_async, hook: release})


@pytest.fixture
def locking(app):
    return declare(app, name="shop.sync", base=make_base("celery_singleton.singleton"))(lambda: None)


def send_and_roll_back(task):
    with transaction.atomic():
        task.delay()
        transaction.set_rollback(True)


@pytest.mark.parametrize(
    ("module", "hook"), [("celery_singleton.singleton", "on_success"), ("celery_once.tasks", "after_return")]
)
def test_it_runs_and_can_be_sent_again(app, module, hook):
    task = declare(app, name="shop.sync", base=make_base(module, hook))(lambda: None)

    send_and_roll_back(task)
    task.delay()
    assert len(run_jobs()) == 1

    task.delay()
    assert len(run_jobs()) == 1


def test_another_class_with_the_same_methods_joins_the_transaction(app):
    send_and_roll_back(declare(app, name="shop.plain", base=make_base("shop.tasks"))(lambda: None))
    assert not Job.objects.exists()


def test_it_keeps_its_tenant(locking, settings):
    settings.PGBROKER = {"TENANCY": True}
    with tenant("acme"):
        send_and_roll_back(locking)
        assert Job.objects.get().tenant.name == "acme"


def test_it_does_not_outlast_a_test_case(locking):
    block = transaction.atomic()
    block._from_testcase = True
    with block:
        with transaction.atomic():
            locking.delay()
        assert Job.objects.exists()
        transaction.set_rollback(True)
    assert not Job.objects.exists()


def test_it_joins_the_transaction_without_a_second_connection(locking, monkeypatch):
    monkeypatch.setattr("django_pgbroker.runtime.db.second_connections.WAIT_SECONDS", 0.1)
    connection.close()
    pool = {"min_size": 1, "max_size": 1, "timeout": 2}
    with mock.patch.dict(connection.settings_dict, CONN_MAX_AGE=0, OPTIONS={"pool": pool}):
        try:
            with transaction.atomic():
                locking.delay()
        finally:
            connection.close()
            connection.close_pool()
    assert Job.objects.count() == 1
