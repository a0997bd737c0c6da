"""ENQUEUE_SAVEPOINTS, and the warning about a transaction that uses many savepoints."""

from contextlib import suppress

import pytest
from django.contrib.auth.models import Group
from django.db import connection, transaction
from django.db.transaction import TransactionManagementError

from django_pgbroker import (
    BrokerDatabaseError,
    DependencyRefused,
    DuplicateJob,
    EnqueueConflict,
    IdempotencyKeyReused,
    InvalidArguments,
    QueueFull,
    QuotaExceeded,
    RateLimit,
    Unique,
    chain,
    clone_job,
    job,
    outbox,
)
from django_pgbroker.models import Job
from django_pgbroker.operations.enqueue import pipeline, savepoints
from django_pgbroker.operations.enqueue.api import enqueue_jobs
from django_pgbroker.operations.enqueue.prepare import prepare_job
from tests.celery_broker.conftest import app, echo
from tests.django_tasks_backend import functions
from tests.django_tasks_backend.api import BROKER, task
from tests.messages import mentions

__all__ = ["app", "echo"]

pytestmark = pytest.mark.oldest


@job("tests.savepoints.add")
def add(left): ...


QUOTAS = {
    "none": {},
    "depth": {"QUEUES": {"default": {"max_pending": 4}, "outbox": {"max_pending": 4}}},
    "rate": {"TENANCY": True, "TENANTS": {"*": {"enqueue_rate": RateLimit(4, per=3600)}}},
}


@pytest.fixture
def configure(broker_database, settings):
    def configure(**changes):
        settings.PGBROKER = {"ENQUEUE_SAVEPOINTS": False, "OUTBOX": {"orders": {"url": "dummy://"}}, **changes}

    return configure


@pytest.fixture(params=["enqueue", "tags", "many", "delay", "task", "publish"])
def send(request, settings):
    """Return a function that stores one plain job."""
    if request.param == "delay":
        return request.getfixturevalue("echo").delay
    if request.param == "task":
        settings.TASKS = {"default": {"BACKEND": BROKER}}
        declared = task(functions.add)
        return lambda: declared.enqueue(1, 2)
    return {
        "enqueue": lambda: add.enqueue(1),
        "tags": lambda: add.using(tags=["a"]).enqueue(1),
        "many": lambda: add.enqueue_many([{"left": 1}]),
        "publish": lambda: outbox.publish("orders", {}, key=1),
    }[request.param]


def count_subtransactions():
    """Return the number of subtransactions of the open transaction that have inserted jobs."""
    with connection.cursor() as cursor:
        cursor.execute(
            "select count(distinct xmin::text) from pgbroker.job "
            "where transaction_id = pg_current_xact_id()::text::bigint and xmin <> pg_current_xact_id()::xid"
        )
        return cursor.fetchone()[0]


@pytest.mark.parametrize("quotas", QUOTAS)
@pytest.mark.parametrize("is_on", [True, False])
def test_the_setting_decides_whether_plain_calls_use_savepoints(send, configure, is_on, quotas):
    configure(ENQUEUE_SAVEPOINTS=is_on, **QUOTAS[quotas])
    with transaction.atomic():
        for _ in range(4):
            send()
        assert count_subtransactions() == 4 * is_on
        if QUOTAS[quotas]:
            with pytest.raises((QueueFull, QuotaExceeded)):
                send()

    assert Job.objects.count() == 4


@pytest.mark.parametrize("quotas", ["none", "rate"])
def test_a_database_error_rolls_the_block_back_as_for_save(send, configure, gateway, quotas):
    configure(**QUOTAS[quotas])
    send()
    callbacks = []
    with gateway.connection.transaction(), transaction.atomic():
        gateway.connection.execute("lock table pgbroker.job in exclusive mode")
        Group.objects.create(name="before")
        transaction.on_commit(lambda: callbacks.append(1))
        connection.cursor().execute("set local lock_timeout = '1ms'")
        with pytest.raises(EnqueueConflict):
            send()
        with pytest.raises(TransactionManagementError):
            Group.objects.count()

    assert (Group.objects.count(), Job.objects.count(), callbacks) == (0, 1, [])


def test_an_inner_block_contains_a_database_error(configure, gateway):
    configure()
    add.enqueue(0)
    with gateway.connection.transaction(), transaction.atomic():
        gateway.connection.execute("lock table pgbroker.job in exclusive mode")
        connection.cursor().execute("set local lock_timeout = '1ms'")
        with pytest.raises(EnqueueConflict), transaction.atomic():
            add.enqueue(1)
        Group.objects.create(name="after")

    assert Group.objects.count() == 1


def test_our_own_callers_can_continue_after_a_database_error(configure):
    configure()
    job = prepare_job(add, {"left": 1}, add.using().options, None)
    with transaction.atomic():
        with pytest.raises(BrokerDatabaseError):
            enqueue_jobs([job._replace(arguments='{"left": 1e400000}')])
        enqueue_jobs([job])

    assert Job.objects.count() == 1


@pytest.mark.parametrize("tags", [None, ["a"]])
def test_a_refusal_stores_nothing_and_leaves_the_transaction_usable(configure, declare, tags):
    configure()
    unique = declare("tests.unique", unique=Unique(on_conflict="raise"))(lambda n: None).using(tags=tags)
    plain = add.using(tags=tags)
    with transaction.atomic():
        unique.enqueue(1)
        plain.using(idempotency_key="a").enqueue(1)
        assert plain.using(idempotency_key="a").enqueue(1).is_duplicate
        for error, call in [
            (InvalidArguments, lambda: plain.enqueue(unknown=1)),
            (DuplicateJob, lambda: unique.enqueue(1)),
            (DuplicateJob, lambda: unique.enqueue_many([{"n": 2}, {"n": 1}])),
            (IdempotencyKeyReused, lambda: plain.using(idempotency_key="a").enqueue(2)),
            (DependencyRefused, lambda: plain.using(depends_on=10**9).enqueue(1)),
        ]:
            with pytest.raises(error):
                call()
        assert not unique.enqueue(2).is_duplicate

    assert Job.objects.count() == 3


def test_an_interruption_between_statements_cannot_commit_half_a_job(configure, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    configure(**QUOTAS["depth"])
    monkeypatch.setattr(pipeline, "insert_tags", interrupt)
    with transaction.atomic(), suppress(KeyboardInterrupt):
        add.using(tags=["a"]).enqueue(1)

    assert not Job.objects.exists()


def test_without_a_transaction_a_job_and_its_tags_still_commit_together(configure, monkeypatch):
    configure(**QUOTAS["depth"])
    monkeypatch.setattr(pipeline, "insert_tags", lambda *_: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        add.using(tags=["a"]).enqueue(1)

    assert not Job.objects.exists()


@pytest.fixture
def list_warnings(caplog, monkeypatch):
    """Behave as a process outside tests, and return a function that lists its warnings."""
    monkeypatch.setattr(savepoints, "_has_warned", False)
    monkeypatch.setattr(savepoints, "are_tests_running", lambda: False)
    return lambda: [each.sentence for each in caplog.records if vars(each).get("event") == "enqueue.many_savepoints"]


@transaction.atomic
def repeat(call, times):
    for _ in range(times):
        call()


def test_more_than_64_savepoints_are_logged_once(send, configure, list_warnings):
    configure(ENQUEUE_SAVEPOINTS=True)
    repeat(send, 1)
    repeat(send, 64)
    assert list_warnings() == []

    repeat(send, 66)
    [message] = list_warnings()
    assert mentions(message, "enqueue_many()", "ENQUEUE_SAVEPOINTS")


@pytest.mark.parametrize("listens", [True, False])
def test_the_count_outlasts_an_inner_rollback_but_not_its_transaction(configure, list_warnings, listens):
    def enqueue_and_roll_back():
        add.enqueue(1)
        with transaction.atomic():
            transaction.set_rollback(True)

    configure(ENQUEUE_SAVEPOINTS=True, LISTEN=listens)
    for _ in range(2):
        repeat(enqueue_and_roll_back, 40)
    assert list_warnings() == []

    repeat(enqueue_and_roll_back, 65)
    assert len(list_warnings()) == 1


def test_workflows_count_but_duplicates_do_not(broker_database, list_warnings):
    repeat(lambda: add.using(idempotency_key="a").enqueue(1), 66)
    assert list_warnings() == []

    repeat(chain(add.s(1), add.s(2)).enqueue, 65)
    assert len(list_warnings()) == 1


def test_with_the_setting_only_the_remaining_savepoints_count(configure, list_warnings):
    configure()
    repeat(lambda: add.enqueue(1), 65)
    assert list_warnings() == []

    parent = add.enqueue(1)
    repeat(lambda: add.using(depends_on=parent).enqueue(1), 65)
    assert len(list_warnings()) == 1


def test_calls_outside_a_transaction_and_our_own_are_not_logged(broker_database, list_warnings):
    handles = [add.enqueue(1) for _ in range(65)]
    repeat(lambda: clone_job(handles[0].id, actor="ada"), 65)

    assert list_warnings() == []


def test_nothing_is_logged_in_tests(broker_database, caplog, monkeypatch):
    monkeypatch.setattr(savepoints, "_has_warned", False)
    repeat(lambda: add.enqueue(1), 65)

    assert caplog.records == []
