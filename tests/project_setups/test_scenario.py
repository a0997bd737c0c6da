"""The same scenario works in each setup of a project's database connection, and leaves the site's sessions alone."""

import pytest
from django.contrib.auth.models import Group

from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, DeadLetter, Job
from tests.pgbouncer.session_state import TRACKED
from tests.project_setups.project import read_pool
from tests.row_level_security.roles import run_sql

pytestmark = pytest.mark.slow

SETUPS = [
    "pgbouncer_transaction",
    "pool",
    "pghistory",
    "pgbouncer_session",
    "server_side_binding",
    "pgtrigger",
    "cachalot",
    "silk",
    "debug_toolbar",
    "sqlcommenter",
    "pgpool",
]

#: Tenants add a statement to each query, so CI runs each setup with them. It runs only these without them too.
ALSO_WITHOUT_TENANTS = {"pgbouncer_transaction", "pool", "pghistory", "cachalot"}

COUNT_JOBS = "from django_pgbroker.models import Job; print(f'{Job.objects.count()} jobs')"

HAVE_LISTENERS = """
select exists (
    select from pg_stat_activity
    where datname = current_database() and application_name = left('pgbroker listener ' || worker.name, 63)
)
from pgbroker.worker
"""

JOB_IDS = "select arguments ->> 'name', job_id from pgbroker.job_payload where arguments ->> 'name' is not null"


def make_case(setup, has_tenants):
    marks = [pytest.mark.oldest] if setup == "pool" else []  # Celery 5.5 treats the pool differently when it forks.
    if setup == "pgpool" or not (has_tenants or setup in ALSO_WITHOUT_TENANTS):
        marks.append(pytest.mark.drill)
    return pytest.param(setup, has_tenants, marks=marks, id=f"{setup}-{'tenants' if has_tenants else 'no_tenants'}")


@pytest.mark.expects_errors("job.dead")
@pytest.mark.parametrize(
    ("setup", "has_tenants"), [make_case(setup, each) for setup in SETUPS for each in (False, True)]
)
def test_enqueue_run_fail_redrive_and_purge(project):
    project.start_site()
    ignored = sorted(TRACKED) if project.bouncer else []
    [session, *_] = project.request("sessions", ignored=ignored)

    # Enqueue.
    ids = project.request("enqueue", prefix="inside", ending="commit")
    ids |= project.request("enqueue", prefix="outside", ending=None)
    project.request("enqueue", prefix="discarded", ending="rollback")
    failing = project.request("enqueue_failing")
    assert sorted(Job.objects.values_list("id", flat=True)) == sorted([*ids.values(), *failing.values()])
    assert set(run_sql(JOB_IDS)) <= set((ids | failing).items())
    unserved = project.request("enqueue_unserved")
    of_globex = project.request("enqueue_unserved", tenant="globex")
    assert_site_reads_its_jobs(project)
    if project.has_tenants:
        assert "0 jobs" in project.run("shell", "--command", COUNT_JOBS)

    # Run and fail.
    project.start_workers()
    wait_until_idle(project)
    assert dict(DeadLetter.objects.values_list("id", "error_class")) == dict.fromkeys(
        failing.values(), "tests.project_setups.site.jobs.NotFixedError"
    )
    assert_site_reads_its_jobs(project)

    # Redrive.
    assert project.request("fix_and_redrive", ids=failing) == 2
    wait_until_idle(project)
    assert set(ArchivedJob.objects.values_list("state", flat=True)) == {JobState.COMPLETED}
    successors = [f"successor of {name}" for name in ids if name.endswith(("atomic", "parent"))]
    fixes = [f"fix of {name}" for name in failing]
    assert sorted(Group.objects.values_list("name", flat=True)) == sorted([*ids, *successors, *failing, *fixes])

    # Purge.
    purged = [unserved] if project.has_tenants else [unserved, of_globex]
    assert project.request("purge") == len(purged)
    assert sorted(ArchivedJob.objects.filter(state=JobState.CANCELLED).values_list("id", flat=True)) == purged
    assert_site_reads_its_jobs(project)

    assert project.request("is_in_effect", None if project.pgpool else "acme")
    if project.setup == "pgbouncer_session":
        assert run_sql(HAVE_LISTENERS) == [(True,), (True,)]
    if project.setup == "pgbouncer_transaction":
        assert [state for state in read_pool(project.bouncer) if state] == []
    project.stop_workers()
    assert [state for state in project.request("sessions", ignored=ignored) if state != session] == []
    if project.bouncer:
        project.site.kill()
        assert [state for state in read_pool(project.bouncer) if state] == []


def wait_until_idle(project):
    project.wait_until(lambda: not Job.objects.exclude(queue__name="unserved").exists(), "the jobs finish")


def assert_site_reads_its_jobs(project):
    """With tenants, a request sees exactly the jobs of its tenant, and none if it has no tenant."""
    ids = sorted(job_id for model in (Job, ArchivedJob) for job_id in model.objects.values_list("id", flat=True))[::2]
    for tenant in ("acme", None, "globex") if project.has_tenants else (None,):
        expected = {}
        for model in (Job, ArchivedJob, DeadLetter):
            rows = model.objects.values_list("id", "tenant__name")
            visible = sorted(job_id for job_id, owner in rows if owner == tenant or not project.has_tenants)
            filtered = [each for each in visible if each in ids]
            expected[model.__name__] = {"count": len(visible), "filter": filtered, "iterator": visible}
        assert project.request("read", tenant, ids=ids) == expected, f"as the tenant {tenant}"
