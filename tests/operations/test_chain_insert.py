"""A chain of plain signatures is stored by one statement."""

from contextlib import nullcontext

import pytest
from django.contrib.auth.models import Group
from django.db import connection, transaction

from django_pgbroker import BrokerDatabaseError, JobState, chain, job
from django_pgbroker.models import Job

pytestmark = pytest.mark.usefixtures("broker_database")


@job("tests.chain_insert.step")
def step(): ...


def read_edges(last):
    with connection.cursor() as cursor:
        cursor.execute(
            "select job_id - %(id)s, depends_on_job_id - %(id)s,"
            " to_jsonb(edge) - '{id,job_id,depends_on_job_id,created_at}'::text[]"
            " from pgbroker.job_dependency as edge where job_id between %(id)s - 2 and %(id)s order by id",
            {"id": last.id},
        )
        return cursor.fetchall()


@pytest.mark.parametrize("block", [nullcontext, transaction.atomic])
def test_a_chain_takes_one_query(block):
    def record(execute, *arguments):
        depths.append(len(connection.atomic_blocks))
        return execute(*arguments)

    depths = []
    step.enqueue()
    with block(), connection.execute_wrapper(record):
        chain([step.s()] * 3).enqueue()
        assert depths == [len(connection.atomic_blocks)]


@pytest.mark.parametrize("on_failure", ["cancel", "release", "hold"])
def test_it_stores_the_same_rows_as_the_general_path(on_failure):
    own, elsewhere = step.using(tenant="acme").s(), step.using(tenant="acme", queue="new").s()

    plain = chain(own, elsewhere, own, on_failure=on_failure).enqueue()
    named = chain(own, elsewhere, step.using(tenant="acme", key="last").s(), on_failure=on_failure).enqueue()

    assert [edge[:2] for edge in read_edges(plain)] == [(-1, -2), (0, -1)]
    assert read_edges(plain) == read_edges(named)
    expected = [(JobState.PENDING, 0), (JobState.BLOCKED, 1), (JobState.BLOCKED, 1)]
    assert list(Job.objects.order_by("id").values_list("state", "unmet")) == expected * 2


def test_an_error_stores_no_step_and_leaves_the_transaction_usable():
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("alter table pgbroker.job_dependency add constraint refuse check (false)")
        Group.objects.create(name="kept")
        with pytest.raises(BrokerDatabaseError):
            chain([step.s()] * 3).enqueue()
        assert (Group.objects.filter(name="kept").count(), Job.objects.count()) == (1, 0)
        transaction.set_rollback(True)
