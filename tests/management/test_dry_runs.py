"""A dry run creates no job, schedule or audit entry, and no row for a new queue, tenant or job type."""

import pytest

from django_pgbroker.models import AuditEntry, Job, JobType, Queue, Schedule, Tenant
from tests.fixtures.schedules import JOB
from tests.management.commands import FakeStdin, run

pytestmark = pytest.mark.django_db(transaction=True)

CREATE = ("pgbroker_schedules", "create", "nightly", "--job", JOB, "--every", "1h", "--tz", "UTC", "--tenant", "new")
ENQUEUE = ("pgbroker_jobs", "enqueue", JOB, "--queue", "new", "--tenant", "new")
TABLES = (Tenant, Queue, JobType, Job, Schedule, AuditEntry)


def count_rows():
    return {table.__name__: table.objects.count() for table in TABLES}


@pytest.mark.parametrize("arguments", [CREATE, ENQUEUE], ids=lambda arguments: f"{arguments[0]} {arguments[1]}")
def test_dry_run_creates_no_rows_for_new_names(schedules, arguments):
    before = count_rows()
    tried = run(*arguments, "--dry-run")
    assert (tried.status, tried.rows[0][1]) == (0, "would change")
    assert count_rows() == before

    assert run(*arguments).status == 0
    assert Tenant.objects.filter(name="new").exists(), "a real run creates the tenant"


def test_dry_run_of_run_now_creates_no_queue(schedules):
    schedules.add("nightly", cron="0 0 * * *", queue="new", tenant="acme")
    before = count_rows()
    assert run("pgbroker_schedules", "run-now", "nightly", "--dry-run").status == 0
    assert count_rows() == before


def test_declined_confirmation_creates_no_rows(schedules, monkeypatch):
    schedules.add("nightly", cron="0 0 * * *", run_group={"jobs": {"a": {"job": JOB, "queue": "new"}}})
    before = count_rows()
    monkeypatch.setattr("sys.stdin", FakeStdin("n\n"))
    assert run("pgbroker_schedules", "backfill", "nightly", "--from", "2d", "--to", "1d").status == 4
    assert count_rows() == before
