"""Trouble with the database doesn't keep a task from sending its successor."""

import signal
from contextlib import suppress

import pytest
from celery.exceptions import SoftTimeLimitExceeded
from django.db import InternalError, connection, connections, transaction
from django.db.backends.signals import connection_created

from django_pgbroker import JobState
from django_pgbroker.contrib.celery import connections as celery_connections
from django_pgbroker.models import Job
from django_pgbroker.store.errors import BrokerDatabaseError
from tests.celery_broker.helpers import declare, job_of
from tests.row_level_security.roles import run_sql
from tests.worker.handlers import declare as declare_job

__all__ = ["declare_job"]

#: Refuses the first two inserts with an SQLSTATE. A sequence keeps its count when they are rolled back.
REFUSE_TWICE = """
create sequence refusals;
create function refuse() returns trigger language plpgsql as $$ begin
    if nextval('public.refusals') < 3 then raise exception using errcode = '{}'; end if;
    return new;
end $$;
create trigger refuse before insert on pgbroker.job for each row execute function refuse();
"""


@pytest.fixture
def refuse_twice(app, monkeypatch):
    monkeypatch.setattr(celery_connections, "_RECONNECT_SECONDS", 0)
    yield lambda sqlstate: run_sql(REFUSE_TWICE.format(sqlstate))
    run_sql("drop function if exists refuse cascade; drop sequence if exists refusals")


@pytest.fixture
def send_next(app, echo):
    return declare(app, name="shop.send_next")(lambda: echo.delay().id)


def interrupt_a_query():
    """Raise from a signal handler while psycopg waits for the server, as Celery's soft time limit does."""

    def interrupt(*_):
        if raw.info.transaction_status.name == "ACTIVE":
            raise SoftTimeLimitExceeded
        signal.setitimer(signal.ITIMER_REAL, 0.1)

    run_sql("create temporary table if not exists mine ()")
    raw, previous = connection.connection, signal.signal(signal.SIGALRM, interrupt)
    signal.setitimer(signal.ITIMER_REAL, 0.1)
    with suppress(SoftTimeLimitExceeded):
        run_sql("select pg_sleep(600)")
    signal.signal(signal.SIGALRM, previous)


@pytest.mark.oldest
@pytest.mark.parametrize("kind", ["task", "job"])
def test_an_interrupted_query_is_cancelled_and_the_session_survives(echo, declare_job, kind):
    send = echo.delay if kind == "task" else declare_job("tests.next")(lambda: None).enqueue
    interrupt_a_query()

    send()

    assert Job.objects.count() == 1
    run_sql("drop table mine")


def test_an_interrupted_transaction_sends_nothing(echo):
    with transaction.atomic():
        interrupt_a_query()
        with pytest.raises(BrokerDatabaseError) as raised:
            echo.delay()
        transaction.set_rollback(True)
    assert (raised.value.sqlstate, Job.objects.count()) == ("25P02", 0)


@pytest.mark.parametrize("sqlstate", ["25006", "53100"], ids=["read_only", "disk_full"])
def test_a_task_waits_until_the_server_accepts_its_successor(send_next, refuse_twice, sqlstate):
    refuse_twice(sqlstate)

    result = send_next.apply(throw=True).get()

    assert job_of(send_next.AsyncResult(result)).status() is JobState.PENDING
    assert Job.objects.count() == 1


def test_a_task_leaves_a_server_that_has_become_a_standby(send_next, refuse_twice):
    opened = []
    run_sql("set default_transaction_read_only = on")
    connection_created.connect(record := lambda connection, **_: opened.append(connection))
    send_next.apply(throw=True)
    connection_created.disconnect(record)
    assert (Job.objects.count(), opened[0]) == (1, connections["default"])


def test_an_insert_that_may_have_committed_is_not_repeated(send_next, refuse_twice):
    refuse_twice("08006")
    with pytest.raises(BrokerDatabaseError):
        send_next.apply(throw=True)
    assert run_sql("select last_value from refusals") == [(1,)]


def test_a_request_does_not_wait(echo, refuse_twice):
    refuse_twice("25006")
    with pytest.raises(BrokerDatabaseError) as raised:
        echo.delay()
    assert isinstance(raised.value.__cause__, InternalError)
