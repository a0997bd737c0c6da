"""The peak memory of a worker with four slots and 300 waiting jobs of 10 MB. Pass ``-s`` to see the figures."""

import re
import signal
from pathlib import Path

import pytest
from django.db import connection

from django_pgbroker.models import ArchivedJob, Execution, Job
from tests.celery_worker.conftest import app, site
from tests.celery_worker.workers import sidecar_of
from tests.large_values.values import make_random, make_repeated
from tests.maintenance.waiting import wait_until
from tests.worker_processes.executor_jobs import executor_jobs
from tests.worker_processes.processes import ManageProcess, database_of_this_run

__all__ = ["app", "executor_jobs", "site"]

pytestmark = pytest.mark.drill

JOBS, SIZE = 300, 10_000_000

#: They come first, so that the worker's batch has grown when it reaches the large jobs.
SMALL_JOBS = 5_000

MAX_MEGABYTES = 500


def wait_and_measure(label, process_id, jobs):
    wait_until(lambda: not Job.objects.exists(), "all jobs finish", seconds=600)
    status = Path(f"/proc/{process_id}/status").read_text(encoding="utf-8")
    megabytes = int(re.search(r"VmHWM:\s*(\d+)", status)[1]) // 1000
    print(f"\n{label}: peak memory {megabytes} MB")  # noqa: T201
    assert ArchivedJob.objects.filter(error_class=None, attempt=1).count() == Execution.objects.count() == jobs
    assert megabytes < MAX_MEGABYTES


@pytest.fixture(autouse=True)
def free_the_disk(broker_database):
    yield
    with connection.cursor() as cursor:
        cursor.execute("truncate pgbroker.job, pgbroker.job_payload, pgbroker.archived_job")


@pytest.mark.parametrize(
    ("executor", "values"),
    [
        ("thread", "random"),
        ("thread", "repeated"),
        ("thread", "results"),
        ("async", "repeated"),
        ("async", "results"),
        ("process", "repeated"),
        ("process", "results"),
    ],
)
def test_peak_memory(executor_jobs, executor, values):
    job = executor_jobs.measure_async if executor == "async" else executor_jobs.measure
    job.enqueue_many([{}] * SMALL_JOBS)
    text = {"random": make_random, "repeated": make_repeated}.get(values, lambda _: "")(SIZE)
    for _ in range(JOBS):
        job.enqueue(text=text, result_size=0 if text else SIZE)
    arguments = ("pgbroker_worker", "--settings", "tests.worker_processes.executor_settings")
    arguments += ("--concurrency", "4", "--async-concurrency", "4", "--child-processes", "4")
    settings = {"QUEUES": {"default": {"executor": "process"} if executor == "process" else {}}}
    worker = ManageProcess(arguments, settings, database_of_this_run())
    try:
        wait_and_measure(f"{executor}, {values}", worker.pid, SMALL_JOBS + JOBS)
        worker.send(signal.SIGTERM)
        assert worker.wait() == 0
    finally:
        worker.kill()


def test_peak_memory_of_celerys_worker(site):
    for _ in range(500):
        site.send("is_text", "")
    for _ in range(JOBS):
        site.send("is_text", make_repeated(SIZE))
    worker = site.start("-c 4")

    wait_and_measure("Celery's worker, repeated", sidecar_of(worker), 500 + JOBS)
