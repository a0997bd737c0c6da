"""A handler whose forked processes use the database doesn't break the worker's connections."""

import pytest

from django_pgbroker.domain.states import JobState
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs

pytestmark = pytest.mark.slow

QUEUES = {"threads": {"executor": "thread"}, "children": {"executor": "process"}}


@pytest.mark.parametrize("queue", list(QUEUES))
def test_jobs_that_fork_and_query_the_database_complete(  # noqa: PLR0917
    start_process, tracker, rows, settings, queue, executor_jobs
):
    settings.PGBROKER = {"QUEUES": QUEUES, "DEFAULT_QUEUE": queue}
    worker = start_process(
        "--queues", queue, "--concurrency", "3", "--child-processes", "2", "--settings",
        "tests.worker_processes.executor_settings", settings=settings.PGBROKER,
    )  # fmt: skip
    handles = [tracker.enqueue(executor_jobs.fork) for _ in range(30)]

    wait_until(lambda: all(handle.status().is_finished for handle in handles), "all end", seconds=90)

    assert {handle.status() for handle in handles} == {JobState.COMPLETED}
    assert tracker.count("begun") == tracker.count("done") == 30, "each ran once"
    after = tracker.enqueue(jobs.quick)
    wait_until(lambda: after.status() is JobState.COMPLETED, "the worker goes on")
    assert not worker.has_logged("worker.database_lost")
