"""A rate-limited redrive of very many dead letters uses constant memory while workers run them."""

from pathlib import Path

import pytest

from django_pgbroker import JobHandle
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, AuditEntry, Job
from django_pgbroker.operations.actions.jobs import redrive_jobs
from tests.maintenance.waiting import wait_until
from tests.operations.job_actions.bulk_rows import add_dead_letters

#: How much a worker's memory may grow between 10% and 100% of the work.
MAX_GROWTH_MB = 24


def resident_mb(pid):
    """Return the resident memory of a process in megabytes."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.split("VmRSS:")[1].split()[0]) / 1024


@pytest.mark.parametrize(
    ("count", "per_second"),
    [pytest.param(20_000, 5_000, marks=pytest.mark.slow), pytest.param(1_000_000, 10_000, marks=pytest.mark.drill)],
)
def test_large_redrive_keeps_its_rate_limit_with_flat_memory(start, rows, count, per_second):
    for _ in range(count // 10_000):  # One large insert can exceed the statement timeout.
        add_dead_letters(rows, 10_000, queue="mail", job_type="scenario.mended")
    report = redrive_jobs(JobFilter(queue="mail"), per_second=per_second, actor="ada", reason="mended")
    bulk = JobHandle(report.background_job_id)
    mover = start("--queues", "default", "--concurrency", "1", "--no-maintenance")
    runner = start("--queues", "mail", "--concurrency", "4")
    limit = 120 + 4 * count / per_second

    redriven = "select coalesce(sum(count), 0) from pgbroker.audit_entry"
    wait_until(lambda: rows.one(redriven) >= count / 10, "a tenth is redriven", seconds=limit)
    early = {process: resident_mb(process.pid) for process in (mover, runner)}
    wait_until(lambda: bulk.status() is JobState.COMPLETED, "all are redriven", seconds=limit)
    late = resident_mb(mover.pid)
    wait_until(lambda: not Job.objects.exists(), "all ran", seconds=limit)

    assert ArchivedJob.objects.filter(state=JobState.COMPLETED).count() == count + 1
    assert bulk.result() == {"changed": count, "refused": 0}
    assert sum(AuditEntry.objects.values_list("count", flat=True)) == count
    assert late - early[mover] < MAX_GROWTH_MB
    assert resident_mb(runner.pid) - early[runner] < MAX_GROWTH_MB
    first, last = rows.gateway.connection.execute(
        "select extract(epoch from min(occurred_at)), extract(epoch from max(occurred_at)) from pgbroker.audit_entry"
    ).fetchone()
    assert count / (last - first) < per_second * 1.1, "it keeps its pace"
