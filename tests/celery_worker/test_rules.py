"""Every task gets one outcome, and Celery decides about its queue, its time limit and its rate."""

import os
import signal
from collections import Counter

import pytest
from django.db import connection, transaction

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, DeadLetter, Job, JobStep, Worker
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.leases import find_overdue_jobs
from tests.celery_broker.helpers import job_of
from tests.celery_worker.workers import WAIT, final_state
from tests.fixtures.worker_logs import KILLED_CHILD_ERRORS
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = pytest.mark.slow


@pytest.mark.oldest
@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent", "solo"])
@pytest.mark.expects_errors("job.dead", "FileNotFoundError", "ImproperlyConfigured")
def test_a_worker_outlasts_its_result_backend(site, pool):
    site.start(f"-P {pool} -c 2")
    results = site.folder / "results"
    site.send("add", 1, 1).get(**WAIT)
    away = results.rename(site.folder / "away")
    assert [final_state(site.send("add", 1, 1)) for _ in range(3)] == [JobState.DEAD] * 3
    away.rename(results)
    assert site.call("add", 1, 2) == 3


@pytest.mark.oldest
@pytest.mark.expects_errors("job.dead", "BlockingSwitchOutError")  # Celery stops its pool in a signal handler.
def test_a_cold_shutdown_requeues_a_greenlet(site):
    worker = site.start("-P gevent -c 2")
    early, late = site.begin("early"), site.begin("late", "wait_late")
    worker.send(signal.SIGQUIT)
    worker.wait()
    assert job_of(early).status() is JobState.DEAD
    assert job_of(late).status() in (JobState.PENDING, JobState.SCHEDULED)


def test_a_projects_greenlet_only_runs_in_the_worker(site):
    worker = site.start("-P gevent", CELERY_STARTS_THREAD=True)
    assert site.call("add", 1, 1) == 2
    assert {each for each in site.records if each.startswith("thread")} == {f"thread {worker.pid}"}


@pytest.mark.oldest
@pytest.mark.parametrize(("tasks", "shutdowns"), [(800, 2), pytest.param(4000, 12, marks=pytest.mark.drill)])
def test_warm_shutdowns_under_load_repeat_and_lose_no_task(site, tasks, shutdowns):
    with transaction.atomic():
        for number in range(tasks):
            site.send("note", f"task {number}", ignore_result=True)
    for _ in range(shutdowns):
        worker, goal = site.start("-c 4"), len(site.records) + 30
        wait_until(lambda goal=goal: len(site.records) > goal or not Job.objects.exists(), "it is busy")
        worker.send(signal.SIGTERM)
        assert worker.wait() == 0
    runs = Counter(each for each in site.records if each.startswith("task "))
    assert set(runs.values()) == {1}
    assert Counter(ArchivedJob.objects.values_list("state", flat=True)) == {JobState.COMPLETED: len(runs)}


@pytest.mark.oldest
def test_a_warm_shutdown_runs_or_returns_a_task_that_no_child_has_yet(site):
    result = site.send("note", "stops the worker")
    worker = site.run("worker", "-c", "1", CELERY_CHILD_START_SECONDS=3, CELERY_WORKER_PROC_ALIVE_TIMEOUT=60)
    assert worker.wait() == 0
    runs = site.records.count("stops the worker")
    assert (job_of(result).status(), runs) in [(JobState.COMPLETED, 1), (JobState.PENDING, 0)]


@pytest.mark.parametrize("victim", ["child", "all", "pgbroker_worker"])
@pytest.mark.expects_errors(*KILLED_CHILD_ERRORS, "job.dead", "child.died")
def test_a_retry_survives_a_kill(site, victim):
    if victim == "pgbroker_worker":
        site.run("pgbroker_worker", "--child-processes", "1", program=("manage.py",))
    else:
        worker = site.start(**SHORT_LEASE)
    result = site.begin("retrying", "retry_and_wait")
    os.kill(-worker.pid if victim == "all" else int((site.folder / "process").read_text()), signal.SIGKILL)
    if victim == "all":
        site.start(**SHORT_LEASE)
    site.wait_for("retry 1")
    wait_until(lambda: not Job.objects.exists(), "the retry finishes")
    assert (result.state, site.records.count("retry 1")) == ("SUCCESS", 1)
    assert not DeadLetter.objects.exists()
    assert not JobStep.objects.exists()


def test_maintenance_leaves_time_limits_to_celery(site):
    site.start("-P threads")
    result = site.begin("slow", time_limit=1)
    connection.cursor().execute("update pgbroker.job set started_at = now() - interval '1 day'")
    assert find_overdue_jobs(CallerGateway(), 10, 0) == []
    site.finish("slow")
    assert final_state(result) is JobState.COMPLETED


def test_an_expected_error_completes_its_job(site):
    site.start()
    result = site.send("sell", "hat")
    assert (final_state(result), result.state) == (JobState.COMPLETED, "FAILURE")
    assert "KeyError" in job_of(result).wait(1)


@pytest.mark.oldest
@pytest.mark.parametrize("pool", ["prefork", "threads"])
@pytest.mark.expects_errors("job.dead", "KeyError")
def test_an_expected_error_is_a_dead_letter_if_the_retries_run_out(site, pool):
    site.start(f"-P {pool} -c 1")
    retried, automatic = site.send("give_up"), site.send("auto_give_up")
    assert [final_state(retried), final_state(automatic)] == [JobState.DEAD] * 2

    broker.redrive_jobs(job_of(retried).id, actor="test")
    site.wait_for("give up 1", times=2)
    assert (final_state(retried), site.records.count("give up 0")) == (JobState.DEAD, 2)


def test_a_rate_limit_has_one_value(app, site):
    def command(task, value):
        assert app.control.rate_limit(task, value, reply=True, limit=1, timeout=60)

    def exhaust(task, *args):
        """Return a task that waits for the limit, and hasn't started."""
        while True:
            job = job_of(result := site.send(task, *args))
            wait_until(lambda job=job: job.status() not in (JobState.PENDING, JobState.RUNNING), "it ends or waits")
            if not job.status().is_finished:
                assert Job.objects.get(id=job.id).attempt == 0
                return result

    site.start()
    waiting = exhaust("limited")
    command("limited", "100/s")
    assert waiting.get(**WAIT) == "ran"

    broker.set_limit("limited", rate=1, per=3600, burst=1, actor="test")
    waiting = exhaust("limited")
    command("limited", "100/s")
    assert waiting.get(**WAIT) == "ran"

    for task, args in (("limited", ()), ("add", (1, 1))):
        command(task, "1/h")
        waiting = exhaust(task, *args)
        command(task, 0)
        assert final_state(waiting) is JobState.COMPLETED


@pytest.mark.parametrize(("first", "second"), [("blue", "green"), ("celery", "default"), ("default", "celery")])
def test_each_worker_only_runs_its_own_queue(app, site, first, second):
    app.conf.task_default_queue = first
    declare_names("default")
    stored = site.send("add", 0, 0, queue=second)
    waiting = site.send("add", 1, 1)

    worker = site.start(CELERY_TASK_DEFAULT_QUEUE=second)
    assert stored.get(timeout=30) == 0
    assert app.AsyncResult(site.call("spawn", queue=second)).get(**WAIT) == 2
    assert job_of(waiting).status() is JobState.PENDING
    assert "default" not in Worker.objects.get().queues

    worker.send(signal.SIGTERM)
    worker.wait()
    other = site.send("add", 2, 2, queue=second)
    site.start(f"-c 1 -Q {first}", CELERY_TASK_DEFAULT_QUEUE=second)
    assert (waiting.get(**WAIT), site.call("add", 3, 3), job_of(other).status()) == (2, 6, JobState.PENDING)
