"""A dry run leaves nothing: no job, no schedule, no audit, and no row of a name that is used for the first time."""

import pytest

from django_pgbroker.models import AuditEntry, Job, JobType, Queue, Schedule, Tenant
from tests.fixtures.schedules import JOB
from tests.management.commands import Typed, run

pytestmark = pytest.mark.django_db(transaction=True)

CREATE = ("pgbroker_schedules", "create", "nightly", "--job", JOB, "--every", "1h", "--tz", "UTC", "--tenant", "new")
ENQUEUE = ("pgbroker_jobs", "enqueue", JOB, "--queue", "new", "--tenant", "new")
TABLES = (Tenant, Queue, JobType, Job, Schedule, AuditEntry)


def count_rows():
    return {table.__name__: table.objects.count() for table in TABLES}


@pytest.mark.parametrize("words", [CREATE, ENQUEUE], ids=lambda words: f"{words[0]} {words[1]}")
def test_a_dry_run_leaves_no_row_of_a_new_name(schedules, words):
    before = count_rows()
    tried = run(*words, "--dry-run")
    assert (tried.status, tried.rows[0][1]) == (0, "would change")
    assert count_rows() == before

    assert run(*words).status == 0
    assert Tenant.objects.filter(name="new").exists(), "in earnest it is made"


def test_a_run_by_hand_that_is_tried_leaves_no_row_of_its_queue(schedules):
    schedules.add("nightly", cron="0 0 * * *", queue="new", tenant="acme")
    before = count_rows()
    assert run("pgbroker_schedules", "run-now", "nightly", "--dry-run").status == 0
    assert count_rows() == before


def test_what_nobody_confirms_leaves_none_either(schedules, monkeypatch):
    schedules.add("nightly", cron="0 0 * * *", run_group={"jobs": {"a": {"job": JOB, "queue": "new"}}})
    before = count_rows()
    monkeypatch.setattr("sys.stdin", Typed("n\n"))
    assert run("pgbroker_schedules", "backfill", "nightly", "--from", "2d", "--to", "1d").status == 4
    assert count_rows() == before
