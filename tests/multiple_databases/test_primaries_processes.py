"""Test real worker processes with two databases."""

import signal

import pytest
from django.db import connections, transaction

from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, Execution, Job, Worker
from tests.fixtures.database import run_on_server
from tests.fixtures.worker_logs import CONNECTION_ERRORS
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import SHORT_LEASE, ManageProcess, database_of_this_run

pytestmark = pytest.mark.slow


@pytest.fixture
def bounce(declare):
    return declare("primaries.bounce", queue="reports")(lambda queues, number=0: None)


@pytest.fixture
def worker():
    processes = []

    def start(*arguments, changes=None, **environment):
        environment["DJANGO_SETTINGS_MODULE"] = "tests.multiple_databases.settings"
        processes.append(
            ManageProcess(("pgbroker_worker", *arguments), changes or {}, database_of_this_run(), environment)
        )
        return processes[-1]

    yield start
    for process in processes:
        process.send(signal.SIGTERM)
        process.wait()


def completed(alias):
    return ArchivedJob.objects.using(alias).filter(job_type__name="primaries.bounce", state=JobState.COMPLETED)


def test_one_command_empties_all_databases(bounce, worker):
    bounce.enqueue(["default", "reports"])
    process = worker("--until-empty")
    assert process.wait(120) == 0, process.output
    assert (completed("default").count(), completed("jobs").count()) == (1, 2)


@pytest.mark.parametrize("arguments", [(), ("--reload",)], ids=["plain", "reload"])
def test_until_empty_runs_a_job_that_is_forwarded_after_its_worker_has_exited(declare, worker, arguments):
    declare("primaries.outlast")(lambda: None).enqueue()
    process = worker("--until-empty", *arguments)
    assert process.wait(120) == 0, process.output
    assert (completed("default").count(), completed("jobs").count()) == (1, 1)


def test_worker_uses_its_queues_database_and_warns_without_forwarder(worker):
    process = worker("--queues", "reports").wait_until_ready()
    assert (Worker.objects.using("default").count(), Worker.objects.using("jobs").count()) == (0, 1)
    wait_until(lambda: process.has_logged("outbox --database default"), "the warning is logged")


def test_a_worker_killed_between_the_two_commits_creates_no_duplicates(bounce, worker):
    with transaction.atomic():
        bounce.enqueue_many({"queues": [], "number": number} for number in range(50))
    doomed = worker("--database", "default", changes=SHORT_LEASE, DIE_AFTER_FORWARDING="1")
    assert doomed.wait() == -signal.SIGKILL
    assert Job.objects.using("jobs").exists()
    assert Job.objects.count() == 50
    worker(changes=SHORT_LEASE)
    wait_until(lambda: not Job.objects.exists() and not Job.objects.using("jobs").exists(), "all jobs finish", 120)
    assert sorted(job.arguments["number"] for job in completed("jobs")) == list(range(50))


@pytest.mark.expects_errors(*CONNECTION_ERRORS)
def test_jobs_wait_out_an_outage_of_their_database(bounce, worker, jobs_database_name):
    connections["jobs"].close()
    run_on_server(f'alter database "{jobs_database_name}" allow_connections false')
    try:
        with transaction.atomic():
            handles = bounce.enqueue_many({"queues": []} for _ in range(20))
        worker(changes={"NO_RETRY_ON": ["django.db.Error", "django_pgbroker.BrokerDatabaseError"]})
        wait_until(Execution.objects.exists, "forwarding fails")
    finally:
        run_on_server(f'alter database "{jobs_database_name}" allow_connections true')
    for handle in handles:
        handle.wait(120)
    assert completed("jobs").count() == 20
