"""Workers and the admin keep working after every sequence has exceeded 32 bits."""

import signal

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, Execution, Job, Worker
from tests.admin.pages import list_url, url_of
from tests.maintenance.waiting import wait_until
from tests.store.test_wide_ids import LAST_NARROW, SEQUENCES
from tests.worker_processes import jobs
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = pytest.mark.slow


@pytest.fixture
def wide(rows):
    """Advance every sequence so that its next value is the last one that fits in 32 bits."""
    token = rows.one("select last_value from pgbroker.lease_token_seq")
    for (name,) in rows.gateway.connection.execute(SEQUENCES).fetchall():
        rows.run("select setval(%s::regclass, %s)", name, LAST_NARROW - 1)
    yield
    rows.run("select setval('pgbroker.lease_token_seq', %s)", token)


@pytest.mark.expects_errors("job.dead", "ValueError")
def test_workers_and_admin_pages_handle_64_bit_ids(wide, start_process, tracker, rows, operator):
    workers = [start_process("--concurrency", "1", settings=SHORT_LEASE, wait=False) for _ in range(3)]
    for worker in workers:
        worker.wait_until_ready()
    quick = [tracker.enqueue(jobs.quick) for _ in range(4)]
    killed = tracker.enqueue(jobs.kill_the_first_time)
    snagged = tracker.enqueue(jobs.sleepy.using(max_attempts=2), seconds=-1)
    wait_until(lambda: killed.status() is JobState.COMPLETED, "it was killed once and ran again")
    wait_until(lambda: snagged.status() is JobState.DEAD, "it failed twice")
    wait_until(lambda: {handle.status() for handle in quick} == {JobState.COMPLETED}, "the others ran")
    held = tracker.enqueue(jobs.gated, gate="open")
    wait_until(lambda: held.status() is JobState.RUNNING, "it runs")

    assert max(Worker.objects.values_list("pk", flat=True)) > LAST_NARROW
    assert min(Execution.objects.exclude(job_id=quick[0].id).values_list("job_id", "lease_token")) > (LAST_NARROW,) * 2
    seen = {
        "job": Job.objects.get(),
        "archivedjob": ArchivedJob.objects.get(pk=killed.id),
        "deadletter": ArchivedJob.objects.get(pk=snagged.id),
        "execution": Execution.objects.filter(job_id=killed.id).first(),
        "worker": Worker.objects.order_by("-pk").first(),
        "queue": Job.objects.get().queue,
    }
    for model, row in seen.items():
        assert operator.get(list_url(model)).status_code == 200, model
        page = operator.get(url_of(model, row))
        assert page.status_code == 200, model
        shown = {"execution": "job_id", "worker": "name", "queue": "name"}.get(model, "pk")
        assert str(getattr(row, shown)) in page.content.decode(), model
    tracker.open("open")
    for worker in workers:
        if worker.is_alive:
            worker.send(signal.SIGTERM)
            assert worker.wait() == 0
