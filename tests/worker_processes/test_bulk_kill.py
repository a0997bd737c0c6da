"""A bulk action whose worker is killed repeatedly is applied and audited once per job."""

from collections import Counter

import pytest

from django_pgbroker import JobHandle
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, AuditEntry, Execution, Job
from django_pgbroker.operations.actions.jobs import redrive_jobs
from tests.maintenance.waiting import wait_until
from tests.operations.job_actions.bulk_rows import add_dead_letters

pytestmark = pytest.mark.slow

COUNT = 4_000
KILLS = 3


@pytest.mark.expects_errors("job.dead")
def test_each_dead_letter_is_redriven_once_despite_worker_kills(start, rows):
    add_dead_letters(rows, COUNT, queue="mail", job_type="scenario.hopeless")
    rows.run("update pgbroker.archived_job set max_attempts = 1, attempt = 1")
    # This worker makes the redriven jobs fail again while the bulk action is still running.
    start("--queues", "mail", "--concurrency", "2", wait=False)
    report = redrive_jobs(JobFilter(queue="mail"), per_second=400, actor="ada")
    bulk = JobHandle(report.background_job_id)
    for kill in range(1, KILLS + 1):
        worker = start("--concurrency", "1", "--no-maintenance", wait=False)
        reached = kill * COUNT // (KILLS + 5)
        wait_until(lambda at=reached: audited() >= at, "the redrive has progressed", seconds=60)
        worker.process.kill()
        worker.wait()
        assert bulk.status() is not JobState.COMPLETED
        rows.run("update pgbroker.job set lease_expires_at = now() where id = %s and state = 1", bulk.id)
    start("--concurrency", "1", "--no-maintenance", wait=False)
    wait_until(lambda: bulk.status() is JobState.COMPLETED, "it is done", seconds=60)
    wait_until(lambda: not Job.objects.exists(), "the redriven ones have died again", seconds=60)

    assert bulk.result()["changed"] == audited() == COUNT
    audit_counts = Counter(job_id for entry in AuditEntry.objects.all() for job_id in entry.target["jobs"])
    assert len(audit_counts) == COUNT
    assert set(audit_counts.values()) == {1}
    assert ArchivedJob.objects.filter(state=JobState.DEAD).count() == COUNT
    runs = Counter(Execution.objects.exclude(job_id=bulk.id).values_list("job_id", flat=True))
    assert (len(runs), set(runs.values())) == (COUNT, {1})


def audited():
    return sum(AuditEntry.objects.values_list("count", flat=True))
