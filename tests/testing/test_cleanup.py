"""``reset_broker()``, and the guard that keeps the test helpers away from non-test databases."""

from datetime import UTC, datetime

import pytest
from django.db import connection

from django_pgbroker import ConfigurationError, JobState, every, job, open_group, pause_queue
from django_pgbroker.models import ArchivedJob, Execution, Job, RunGroup, Schedule
from django_pgbroker.testing import database, freeze_clock, reset_broker, run_jobs
from django_pgbroker.testing.clock import set_clock
from tests.testing.support import both_kinds, query


@both_kinds
def test_reset_leaves_only_what_migrate_creates():
    tick = job("t.tick", schedule=every(60))(lambda: None)
    once = tick.using(idempotency_key="once", queue="undeclared", tenant="acme")
    once.enqueue()
    run_jobs()
    tick.using(group=open_group("g")).enqueue()

    reset_broker()

    assert [model.objects.count() for model in (Job, ArchivedJob, Execution, RunGroup, Schedule)] == [0, 0, 0, 0, 1]
    assert not once.enqueue().is_duplicate


def test_reset_resumes_queues_and_the_clock(transactional_db):
    pause_queue("default", actor="test")
    set_clock("default", datetime(2020, 1, 1, tzinfo=UTC))

    reset_broker()

    job("t.tick")(lambda: None).enqueue()
    assert len(run_jobs()) == 1
    assert query("select pgbroker.clock() = statement_timestamp()") == [(True,)]


@pytest.mark.parametrize("helper", [reset_broker, run_jobs, lambda: freeze_clock().__enter__()])
@pytest.mark.parametrize("is_test_run", [False, True])
def test_helpers_refuse_other_databases(db, monkeypatch, helper, is_test_run):
    handle = job("t.tick")(lambda: None).enqueue()
    if is_test_run:
        monkeypatch.setattr(database, "TEST_DATABASE_PREFIX", "other_")
    else:
        monkeypatch.delattr("django.test.utils._TestState.saved_data")

    with pytest.raises(ConfigurationError, match=connection.settings_dict["NAME"]):
        helper()

    assert handle.status() is JobState.PENDING


def test_names_of_test_databases(monkeypatch):
    monkeypatch.setitem(connection.settings_dict["TEST"], "NAME", "ci")
    names = ["test_shop", "test_shop_gw0", "ci", "ci_2", "shop", "contest_shop", "testimonials", "cinema", "ci_live"]

    assert [name for name in names if database.is_test_database("default", name)] == names[:4]
