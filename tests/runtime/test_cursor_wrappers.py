"""Our queries work while another package adds statements, parameters and comments, and moves to the last result.

The real packages run in ``tests/project_setups``. These stand-ins add the combinations that it has no time for.
"""

from contextlib import contextmanager, nullcontext

import pytest
from django.db import DataError, connection, transaction
from django.db.backends.postgresql.base import Cursor
from django.test.utils import CaptureQueriesContext

from django_pgbroker import JobState, all_tenants, chain
from django_pgbroker.models import Job
from django_pgbroker.store.errors import BrokerDatabaseError
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.personal_data.rows import snapshot
from django_pgbroker.testing import run_jobs
from tests.row_level_security.roles import run_sql
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = [pytest.mark.usefixtures("broker_database"), pytest.mark.oldest]


def run_with_context(execute, cursor, query, params):
    if cursor.connection.info.transaction_status.name == "INERROR":
        return execute(query, params)
    execute(f"/* before */ select set_config('shop.user', %s, true); {query} -- after", ["ada", *(params or ())])
    while cursor.nextset():
        pass
    return cursor


def add_context(execute, query, params, many, context):
    return run_with_context(lambda *args: execute(*args, many, context), context["cursor"], query, params)


class ContextCursor(Cursor):
    def execute(self, query, params=None, **options):
        if str(query).startswith("set"):
            return super().execute(query, params, **options)
        return run_with_context(super().execute, self, query, params)


@contextmanager
def with_cursor_factory():
    connection.ensure_connection()
    connection.connection.cursor_factory = ContextCursor
    yield
    connection.close()


@pytest.fixture(params=[False, True], ids=["no_tenancy", "tenancy"])
def _tenancy(request, settings, broker_database):
    settings.PGBROKER = {"TENANCY": request.param}
    with all_tenants():
        yield


@pytest.fixture(params=["execute_wrapper", "cursor_factory"])
def _wrapped(request, _tenancy):
    with connection.execute_wrapper(add_context) if request.param == "execute_wrapper" else with_cursor_factory():
        yield


@pytest.mark.usefixtures("_wrapped")
@pytest.mark.parametrize("block", [nullcontext, transaction.atomic])
def test_enqueueing_queries_and_actions(declare, block):
    send = declare("tests.send")(lambda text: None)
    with block():
        handles = [
            send.enqueue("100%s"),
            send.using(tags=["a%"]).enqueue("tagged"),
            send.using(idempotency_key="k").enqueue("keyed"),
            *send.enqueue_many([{"text": "first"}, {"text": "second"}]),
        ]
        assert send.using(idempotency_key="k").enqueue("keyed").id == handles[2].id
        assert sorted(Job.objects.values_list("id", flat=True)) == [each.id for each in handles]
        assert Job.objects.filter(pk=handles[0].id).update(priority=1) == 1
        chain(send.s("one"), send.s("two")).enqueue()
        handles[1].cancel()
        assert (Job.objects.count(), handles[1].status()) == (6, JobState.CANCELLED)
        assert run_sql("show jit") == [("on",)]


@pytest.mark.usefixtures("_wrapped")
def test_a_failed_enqueue_leaves_the_transaction_usable(declare):
    send = declare("tests.send")(lambda: None)
    first = send.enqueue()
    with transaction.atomic():
        run_sql("alter table pgbroker.job add constraint closed check (false) not valid")
        with pytest.raises(BrokerDatabaseError):
            send.enqueue()
        assert Job.objects.get().pk == first.id
        transaction.set_rollback(True)


@pytest.mark.usefixtures("_wrapped")
def test_enqueueing_does_not_hide_an_earlier_failure(declare):
    with transaction.atomic():
        with pytest.raises(DataError):
            run_sql("select 1 / 0")
        with pytest.raises(BrokerDatabaseError):
            declare("tests.send")(lambda: None).enqueue()
        assert connection.needs_rollback


def test_run_jobs_inside_a_transaction(declare):
    successor = declare("tests.successor")(lambda: None)
    declare("tests.first")(lambda: successor.using(queue="new").enqueue().id).enqueue()
    with transaction.atomic(), connection.execute_wrapper(add_context):
        assert [run.state for run in run_jobs()] == [JobState.COMPLETED] * 2


@pytest.mark.usefixtures("_wrapped")
def test_generated_sql_keeps_its_percent_signs_and_its_isolation_level():
    gateway = CallerGateway()
    with snapshot(gateway):
        assert gateway.run_sql("select '5%s', current_setting('transaction_isolation')") == [("5%s", "repeatable read")]


def test_a_wrapper_sees_the_insert_and_adds_no_logged_query(declare):
    send, seen = declare("tests.send")(lambda: None), []
    send.enqueue()

    def watch(execute, query, *args):
        seen.append(query)
        return execute(query, *args)

    with transaction.atomic(), connection.execute_wrapper(watch), CaptureQueriesContext(connection) as queries:
        send.enqueue()

    assert len(seen) == len(queries) == 1
