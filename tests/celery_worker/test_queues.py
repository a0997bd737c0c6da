"""Which jobs Celery's worker runs: limits apply to its tasks, built-in jobs run, and the project's jobs wait."""

import pytest

import django_pgbroker as broker
from django_pgbroker import JobHandle, JobState
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.models import ArchivedJob, Job
from tests.celery_broker.helpers import job_of
from tests.celery_worker.workers import final_state
from tests.maintenance.connections import rows
from tests.maintenance.waiting import wait_until
from tests.operations.job_actions.bulk_rows import add_waiting_jobs
from tests.worker.handlers import declare

__all__ = ["declare", "rows"]

pytestmark = pytest.mark.slow


def test_a_queues_concurrency_limit_holds_across_workers(site):
    for _ in range(2):
        site.start("-c 2 -Q mail")
    broker.set_limit("queue:mail", concurrency=3, actor="test")
    held = [site.begin(name, queue="mail") for name in "ab"]
    results = [site.send("work", f"task-{number}", 0.05, queue="mail") for number in range(20)]

    assert {final_state(each) for each in results} == {JobState.COMPLETED}
    # One permit was left for two free slots, so each task has ended before the next one started.
    assert [each.split()[0] for each in site.records if "task-" in each] == ["start", "end"] * len(results)
    for name in "ab":
        site.finish(name)
    assert {final_state(each) for each in held} == {JobState.COMPLETED}


def test_a_bulk_action_runs_although_the_worker_consumes_another_queue(site, rows):
    add_waiting_jobs(rows, 3_000, queue="reports")
    unserved = site.send("add", 1, 1)
    bulk = JobHandle(broker.cancel_jobs(JobFilter(queue="reports"), actor="test").background_job_id)
    assert Job.objects.get(id=bulk.id).job_type.name == "pgbroker.change_jobs"

    site.start("-c 1 -Q mail")

    assert bulk.wait(60) == {"changed": 3_000, "refused": 0}
    assert ArchivedJob.objects.filter(state=JobState.CANCELLED).count() == 3_000
    assert (site.call("add", 1, 2, queue="mail"), job_of(unserved).status()) == (3, JobState.PENDING)


def test_a_projects_job_waits_and_the_worker_warns(site, declare):
    handle = declare("site.quick")(lambda: None).enqueue()
    worker = site.start()

    wait_until(lambda: worker.has_logged("celery.jobs_not_served"), "it warns")
    assert final_state(site.send("add", 1, 1)) is JobState.COMPLETED
    assert (handle.status(), Job.objects.get(id=handle.id).attempt) == (JobState.PENDING, 0)
