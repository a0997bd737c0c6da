"""A job is running only while Celery has its task, also after a restart of the consumer."""

import signal
import time
from collections import Counter

import celery
import pytest
from django.db import connection

from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, Job
from tests.celery_worker.workers import final_state
from tests.maintenance.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.expects_errors("ConnectionError")]


def command(site, name, **arguments):
    assert site.app.control.broadcast(name, arguments=arguments, reply=True, limit=1, timeout=60)


@pytest.mark.oldest
def test_running_tasks_keep_their_jobs_and_their_children(site):
    worker = site.start("-c 3")
    results = [site.begin(task, task) for task in ("wait", "wait_late")]
    site.wait_until_listed(worker, "active", 2)
    command(site, "restart_consumer", tasks=1)
    for seconds in (0, 0, 0, 5):  # The last one outlasts two checks.
        assert final_state(site.send("work", "other", seconds)) is JobState.COMPLETED
    for task, result in zip(("wait", "wait_late"), results, strict=True):
        site.finish(task)
        assert (final_state(result), site.records.count(task)) == (JobState.COMPLETED, 1)
    assert "restart" in site.records


@pytest.mark.oldest
@pytest.mark.parametrize(
    ("flags", "task"),
    [("-c 2", "work"), ("-c 2", "work_late"), ("-c 2 --max-tasks-per-child 2", "work"), ("-c 2 -P threads", "work")],
)
def test_every_task_runs_once_wherever_a_restart_finds_it(site, flags, task):
    site.start(flags)
    for polls in range(5):
        command(site, "restart_consumer", tasks=2, polls=polls)
        for number in range(10):
            site.send(task, f"{polls}.{number}", 0)
        site.wait_for("restart", polls + 1)
        wait_until(lambda: not Job.objects.exists(), "all jobs finish")

    assert Counter(ArchivedJob.objects.values_list("state", flat=True)) == {JobState.COMPLETED: 50}
    assert list(Counter(each for each in site.records if each.startswith("start")).values()) == [1] * 50


@pytest.mark.parametrize("task", ["batch", "kept_batch"])
def test_a_strategy_gets_its_messages_again_only_if_it_has_dropped_them(site, task):
    site.start()
    command(site, "restart_consumer", tasks=1)
    site.send(task, 0)
    site.send(task, 1)
    site.wait_for("restart")
    site.call("add", 1, 1)
    assert final_state(site.send("work", "outlasts a check", 3)) is JobState.COMPLETED
    site.send(task, 2)

    wait_until(lambda: not Job.objects.exists(), "all jobs finish")
    assert [each for each in site.records if each.startswith("batch")] == ["batch [0, 1, 2]"]


@pytest.mark.expects_errors("job.dead")
@pytest.mark.parametrize(("task", "state", "runs"), [("wait", JobState.DEAD, 1), ("wait_late", JobState.COMPLETED, 2)])
def test_a_missing_callback_does_not_keep_a_slot(site, task, state, runs):
    worker = site.start()
    result = site.begin("lost", task, ignore_result=True)
    site.wait_until_listed(worker, "active", 1)
    command(site, "forget_tasks")
    site.finish("lost")

    assert (final_state(result), site.records.count("lost")) == (state, runs)
    assert site.call("add", 1, 2) == 3


@pytest.mark.parametrize("pool", ["prefork", "threads", "solo", "gevent"])
def test_a_long_task_passes_the_checks(site, pool):
    site.start(f"-c 1 -P {pool}")
    assert final_state(site.send("work", "long", 6)) is JobState.COMPLETED
    assert site.records.count("end long") == 1


@pytest.mark.parametrize("kind", ["celery", "pgbroker"])
def test_an_outage_is_logged_after_setup_logging_has_disabled_the_loggers(site, kind):
    if kind == "celery":
        worker = site.start(CELERY_DISABLES_LOGGERS=True)
    else:
        worker = site.run("pgbroker_worker", program=("manage.py",), CELERY_DISABLES_LOGGERS=True)
    assert site.call("add", 1, 2) == 3
    connection.cursor().execute(
        "select pg_terminate_backend(pid) from pg_stat_activity"
        " where datname = current_database() and starts_with(application_name, 'pgbroker worker')"
    )
    wait_until(lambda: worker.has_logged("worker.database_lost"), "it logs the outage")


@pytest.mark.expects_errors("celery.not_responding")
def test_a_main_process_that_hangs_is_reported_and_keeps_its_jobs(site):
    worker = site.start(CELERY_QUICK_CHECKS=True)
    result = site.begin("held")
    worker.send(signal.SIGSTOP)
    wait_until(lambda: worker.has_logged(f"pid={worker.pid} job_ids=[{Job.objects.get().id}]"), "it is reported")
    worker.send(signal.SIGCONT)
    site.finish("held")
    assert final_state(result) is JobState.COMPLETED


@pytest.mark.parametrize("case", ["prefork", "solo", "warm shutdown", "soft shutdown"])
def test_a_long_task_is_not_reported_as_a_hang(site, case):
    if case == "soft shutdown" and celery.VERSION < (5, 5):
        pytest.skip("Celery 5.4 has no soft shutdown.")
    settings = {"CELERY_WORKER_SOFT_SHUTDOWN_TIMEOUT": 600} if case == "soft shutdown" else {}
    worker = site.start("-P solo" if case == "solo" else "-c 1", CELERY_QUICK_CHECKS=True, **settings)
    site.begin("long")
    if case.endswith("shutdown"):
        site.wait_until_listed(worker, "active", 1)
        worker.send(signal.SIGQUIT if settings else signal.SIGTERM)
    time.sleep(10)  # Over 20 checks.
    assert Job.objects.get().state == JobState.RUNNING
    assert not worker.has_logged("celery.not_responding")
