"""The doctor finds jobs in a queue where no live worker accepts their type."""

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.runner import CHECKS
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.statement import statement
from tests.fixtures.statistics import reset_statistics
from tests.messages import mentions

pytestmark = pytest.mark.usefixtures("without_autovacuum")


@pytest.fixture
def run_check(rows):
    return lambda: CHECKS["unserved_types"](CheckContext("default", rows.gateway))


@pytest.fixture
def shop(rows):
    """Two workers: one runs ``shop.charge`` in ``default``, the other runs ``mail.send`` in ``mail``."""
    charge, send = rows.job_type("shop.charge"), rows.job_type("mail.send")
    rows.worker(knows=[charge])
    serves_mail = rows.worker(knows=[send])
    rows.run("update pgbroker.worker set queues = '{\"mail\": 1}' where id = %s", serves_mail)
    return charge, send


def test_job_type_served_only_in_another_queue_is_reported(rows, run_check, shop):
    charge, send = shop
    rows.job(rows.queue("default"), job_type_id=charge)
    rows.job(rows.queue("mail"), job_type_id=send)
    assert run_check().level is Level.OK

    rows.job(rows.queue("mail"), job_type_id=charge)
    found = run_check()
    assert found.level is Level.WARNING
    assert mentions(found.summary, "shop.charge", "mail", 1)
    assert found.figures == {"untaken": [{"queue": "mail", "job_type": "shop.charge", "waiting": 1}]}


def test_unserved_queue_is_reported_unless_it_is_paused(rows, run_check, shop):
    charge, _ = shop
    rows.job(rows.queue("mial"), job_type_id=charge)
    assert run_check().figures["untaken"][0]["queue"] == "mial"
    rows.run("update pgbroker.queue set paused_at = now() where name = 'mial'")
    assert run_check().level is Level.OK


def test_running_jobs_and_entirely_unknown_types_are_ignored(rows, run_check, shop):
    charge, _ = shop
    rows.job(rows.queue("mail"), JobState.RUNNING, job_type_id=charge)
    rows.job(rows.queue("mail"), job_type_id=rows.job_type("nobody.knows"))
    assert run_check().level is Level.OK


def test_nothing_is_reported_without_live_workers(rows, run_check, shop):
    charge, _ = shop
    rows.job(rows.queue("mail"), job_type_id=charge)
    rows.run("update pgbroker.worker set stopped_at = now()")
    assert run_check().level is Level.OK


@pytest.mark.drill
def test_query_uses_the_claim_index(rows, run_check, shop):
    reset_statistics()
    text = statement("count_pending_types").text % {"batch": 100}
    gateway = open_gateway("default", "test plan")
    plan = "\n".join(row[0] for row in gateway.connection.execute(f"explain {text}").fetchall())
    gateway.connection.close()
    assert "using job_claim on job" in plan
