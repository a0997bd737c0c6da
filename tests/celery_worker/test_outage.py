"""Celery's worker waits for a database that is down, and keeps its tasks and their results."""

import pytest
from celery import chain
from django.db import connection

from django_pgbroker import JobState
from tests.celery_broker.helpers import job_of
from tests.celery_worker.workers import WAIT, final_state, processes_of
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = pytest.mark.slow


def test_a_worker_outlasts_an_outage_that_is_longer_than_the_lease(app, server, site):
    worker = site.start("-c 6", **SHORT_LEASE)
    finished, finished_late = site.begin("finished"), site.begin("finished late", "wait_late")
    running, stopped = site.begin("running"), site.begin("stopped", "wait_late")
    retried = site.begin("retried", "wait_and_retry")
    chained = chain(app.signature("wait", ["step"]), app.signature("add", [" and the next"])).apply_async()
    site.wait_for("step")
    processes = processes_of(worker)

    # Stopping the server can take longer than a lease. So this task ends first, and a lock holds back its outcome.
    job_id = job_of(finished_late).id
    connection.cursor().execute(f"begin; select from pgbroker.job where id = {job_id} for no key update")
    site.finish("finished late")
    assert finished_late.get(**WAIT) == "finished late"
    server.command("stop")
    connection.close()
    for name in ("finished", "retried", "step"):
        site.finish(name)
    assert finished.get(**WAIT) == "finished"
    site.wait_for("retried retries")
    # Another worker may get a task with acks_late once its lease has expired, so its process is killed then.
    wait_until(lambda: processes - processes_of(worker), "the leases expire")
    wait_until(lambda: len(processes_of(worker)) == len(processes), "the process is replaced")
    server.attach()

    assert (retried.get(**WAIT), chained.get(**WAIT)) == ("retry 1", "step and the next")
    site.wait_for("stopped", 2)
    site.finish("running")
    site.finish("stopped")
    assert (running.get(**WAIT), stopped.get(**WAIT)) == ("running", "stopped")
    results = (finished, finished_late, running, stopped, retried, chained.parent, chained)
    assert [final_state(each) for each in results] == [JobState.COMPLETED] * len(results)
    names = ("finished", "finished late", "running", "retried", "step")
    assert {name: site.records.count(name) for name in names} == dict.fromkeys(names, 1)
    assert len(processes - processes_of(worker)) == 1

    wait_until(lambda: app.control.ping(limit=1) == [{worker.node: {"ok": "pong"}}], "it replies")
    app.control.shutdown()
    assert worker.wait() == 0


def test_a_worker_that_starts_before_its_database_waits_for_it(app, server, site):
    result = site.send("add", 1, 2)
    connection.close()
    server.command("stop")
    worker = site.run("worker", "-c", "1", "-l", "INFO", "-n", "early@test")
    wait_until(lambda: worker.has_logged("worker.database_lost") or not worker.is_alive, "it waits")
    assert worker.is_alive
    assert not worker.has_logged("early@test ready.")

    server.attach()
    assert (result.get(**WAIT), final_state(result)) == (3, JobState.COMPLETED)
    assert app.control.ping(limit=1, timeout=60) == [{"early@test": {"ok": "pong"}}]
