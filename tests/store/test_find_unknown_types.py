"""Test that the search for unknown job types uses the claim and parked indexes instead of a table scan."""

import pytest
from django.db import connection

from django_pgbroker import JobState
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.statement import statement
from django_pgbroker.store.unknown_types import find_undeclared_types, find_unknown_types
from tests import factories
from tests.admin.test_lists_at_size import count_rows
from tests.fixtures.statistics import STATISTICS, reset_statistics

pytestmark = [pytest.mark.django_db, pytest.mark.usefixtures("without_autovacuum")]

MANY = """
insert into pgbroker.job (tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, state, parked_on)
select %(tenant)s, %(queue)s, %(job_type)s, now(), now(), now() + g * interval '1 ms',
       case when g %% 10 = 0 then 4 else 0 end, case when g %% 10 = 0 then -%(job_type)s end
from generate_series(1, 20000) as g
"""


def fill(job_type_id: int) -> None:
    names = {"tenant": factories.TenantFactory().pk, "queue": factories.QueueFactory().pk, "job_type": job_type_id}
    with connection.cursor() as cursor:
        cursor.execute(MANY, names)


@pytest.mark.drill
@pytest.mark.parametrize("statistics", STATISTICS)
def test_the_search_reads_the_live_table_by_its_indexes(statistics: str):
    reset_statistics()
    fill(factories.JobTypeFactory().pk)
    factories.WorkerFactory()
    STATISTICS[statistics]()
    with connection.cursor() as cursor:
        cursor.execute(
            f"explain {statement('find_unknown_types').text}", {"batch": 100, "head": 100, "lost_after": 5.0}
        )
        plan = "\n".join(line for (line,) in cursor.fetchall())

    assert "using job_claim on job" in plan
    assert "using job_parked on job" in plan
    assert "Seq Scan on job " not in plan
    assert "Sort Key: job.claim_order" not in plan


def test_search_is_bounded_by_batch_size():
    fill(factories.JobTypeFactory(name="old.type").pk)
    factories.WorkerFactory()

    (unknown,) = find_unknown_types(CallerGateway(), batch=100)

    assert unknown == ("old.type", 200)


def test_a_starting_worker_finds_pending_scheduled_and_parked_types_without_a_live_worker():
    pending, scheduled, parked, _without_jobs = (factories.JobTypeFactory(name=name) for name in "abcd")
    factories.JobFactory(job_type=pending)
    factories.JobFactory(job_type=scheduled, state=JobState.SCHEDULED)
    factories.JobFactory(job_type=parked, state=JobState.PARKED, parked_on=-parked.pk)

    assert find_undeclared_types(CallerGateway(), []) == ["a", "b", "c"]


@pytest.mark.drill
@pytest.mark.parametrize("statistics", STATISTICS)
def test_a_starting_worker_reads_only_the_head_of_a_backlog(statistics: str):
    reset_statistics()
    fill(factories.JobTypeFactory(name="known").pk)
    factories.JobTypeFactory(name="old")
    with connection.cursor() as cursor:
        cursor.execute("update pgbroker.job set state = 2 where state = 0 and id % 2 = 0")
    STATISTICS[statistics]()
    params = {"declared": "{known}", "head": 100, "lost_after": 5.0}

    assert count_rows(connection.ops.compose_sql(statement("find_undeclared_types").text, params)) <= 250
