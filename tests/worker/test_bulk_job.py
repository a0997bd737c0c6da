"""Test the background job that runs bulk actions: progress, rate limiting, cancellation and permissions."""

import time
from types import SimpleNamespace

import pytest
from django.contrib.auth import get_user_model
from django.contrib.auth.models import Permission

from django_pgbroker import JobHandle, cancel_job
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, JobProgress
from django_pgbroker.operations.actions import bulk, bulk_job
from django_pgbroker.operations.actions.jobs import purge_queue, redrive_jobs, set_job_priorities
from tests.maintenance.waiting import wait_until
from tests.messages import mentions
from tests.operations.job_actions.bulk_rows import add_dead_letters, add_waiting_jobs
from tests.worker.timing import ManualClock

pytestmark = pytest.mark.slow

#: The queue of the target jobs. No worker serves it unless a test starts one.
MAIL = "mail"


def audited(bulk):
    """Return the number of jobs that the bulk job changed, according to the audit log."""
    return sum(AuditEntry.objects.filter(target__bulk=bulk).values_list("count", flat=True))


def test_many_dead_letters_are_redriven_while_workers_run_them(declare, start, rows):
    ran = []

    @declare(name="tests.again")
    def again(left):
        ran.append(left)

    add_dead_letters(rows, 3_000, queue=MAIL, job_type="tests.again")
    bulk = JobHandle(redrive_jobs(JobFilter(queue=MAIL), actor="ada", reason="fixed").background_job_id)
    start("default,mail", concurrency=4)
    wait_until(lambda: ArchivedJob.objects.filter(state=JobState.COMPLETED).count() == 3_001, "all ran", seconds=60)

    assert bulk.result() == {"changed": 3_000, "refused": 0}
    assert len(ran) == 3_000
    done = ArchivedJob.objects.get(pk=bulk.id)
    assert (done.progress["done"], done.progress["total"]) == (3_000, 3_000)
    assert done.created_by == "ada"
    entries = AuditEntry.objects.filter(target__bulk=bulk.id)
    assert audited(bulk.id) == 3_000
    assert {(entry.actor, entry.source, entry.reason, entry.action) for entry in entries} == {
        ("ada", "code", "fixed", "job.redrive")
    }


@pytest.fixture
def pauses(monkeypatch):
    """Record the pauses between batches. The second lasts until the job is stopped; the others are skipped."""
    requested = []

    def make_pace(per_second, wait):
        def pause(seconds):
            requested.append(seconds)
            if len(requested) == 2:
                wait(120)

        return bulk.Throttle(per_second, wait=pause)

    monkeypatch.setattr(bulk, "time", SimpleNamespace(monotonic=ManualClock()))
    monkeypatch.setattr(bulk_job, "Throttle", make_pace)
    return requested


def test_bulk_job_is_rate_limited_and_stops_when_cancelled(start, rows, pauses):
    add_dead_letters(rows, 5_000, queue=MAIL)
    bulk = JobHandle(redrive_jobs(JobFilter(queue=MAIL), per_second=100, actor="ada").background_job_id)
    start(concurrency=1)
    wait_until(lambda: len(pauses) == 2, "two batches are redriven")
    assert pauses == [1, 1]
    wait_until(JobProgress.objects.filter(job_id=bulk.id).exists, "its progress is written, once a second")
    assert JobProgress.objects.get(job_id=bulk.id).total == 5_000

    cancel_job(bulk.id, actor="grace", reason="too many")
    wait_until(lambda: bulk.status() is JobState.CANCELLED, "it has stopped")
    redriven = Job.objects.filter(queue__name=MAIL).count()
    assert redriven == 200
    assert audited(bulk.id) == redriven
    assert ArchivedJob.objects.filter(state=JobState.DEAD).count() == 5_000 - redriven


@pytest.mark.parametrize("chosen", [JobFilter(queue=MAIL), JobFilter(fingerprint=42)], ids=["a queue", "an error"])
def test_bulk_job_resumes_after_interruption(start, rows, chosen, pauses):
    add_dead_letters(rows, 300, queue="away")
    rows.run("update pgbroker.archived_job set fingerprint = 43")
    add_dead_letters(rows, 400, queue=MAIL)
    bulk = JobHandle(redrive_jobs(chosen, per_second=100, actor="ada").background_job_id)
    first = start(concurrency=1)
    wait_until(lambda: len(pauses) == 2, "two batches are redriven")
    first.worker.stopping.request_abort()
    first.join()
    assert bulk.status() in (JobState.PENDING, JobState.SCHEDULED)

    start(concurrency=1)
    wait_until(lambda: bulk.status() is JobState.COMPLETED, "it is done", seconds=30)
    assert bulk.result() == {"changed": 400, "refused": 0}
    assert audited(bulk.id) == Job.objects.filter(queue__name=MAIL).count() == 400
    assert ArchivedJob.objects.filter(state=JobState.DEAD).count() == 300


def test_permissions_are_checked_when_bulk_job_runs(start, rows):
    user = get_user_model().objects.create_user("grace")
    user.user_permissions.set([Permission.objects.get(codename="set_job_priority")])
    add_waiting_jobs(rows, 10, queue=MAIL)
    bulk = JobHandle(set_job_priorities(JobFilter(queue=MAIL), 9, actor=user, in_background=True).background_job_id)
    user.user_permissions.clear()
    start(concurrency=1)
    wait_until(lambda: bulk.status().is_finished, "it has ended")
    assert bulk.status() is JobState.CANCELLED
    assert mentions(ArchivedJob.objects.get(pk=bulk.id).reason, "grace")
    assert not Job.objects.filter(priority=9).exists()


def test_bulk_job_with_no_matches_completes(start, rows):
    rows.queue(MAIL)
    bulk = JobHandle(redrive_jobs(JobFilter(queue=MAIL), per_second=5, actor="ada").background_job_id)
    start(concurrency=1)
    wait_until(lambda: bulk.status() is JobState.COMPLETED, "it is done")
    assert bulk.result() == {"changed": 0, "refused": 0}


def test_purge_runs_ahead_of_the_backlog_it_purges(declare, start, rows):
    ran = []

    @declare(name="tests.flood")
    def flood(left):
        ran.append(left)
        time.sleep(0.005)

    add_waiting_jobs(rows, 4_000)
    rows.run("update pgbroker.job set job_type_id = %s", rows.job_type("tests.flood"))
    bulk = JobHandle(purge_queue("default", actor="ada").background_job_id)
    start(concurrency=1)
    wait_until(lambda: bulk.status() is JobState.COMPLETED, "it is done", seconds=30)
    assert bulk.result()["changed"] > 3_000
    assert len(ran) < 1_000


@pytest.mark.parametrize("queue", [None, "chores"])
def test_bulk_job_uses_bulk_queue_setting(queue, rows, settings):
    settings.PGBROKER = {**settings.PGBROKER, "BULK_QUEUE": queue}
    add_waiting_jobs(rows, 1, queue=MAIL)
    report = set_job_priorities(JobFilter(queue=MAIL), 9, actor="ada", in_background=True)
    assert Job.objects.get(pk=report.background_job_id).queue.name == (queue or "default")
