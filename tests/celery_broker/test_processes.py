"""Celery tasks in real worker processes: signals, time limits, crashes and shutdowns."""

import json
import signal

import pytest
from celery.exceptions import TaskRevokedError, TimeLimitExceeded, WorkerLostError

import django_pgbroker as broker
from django_pgbroker import JobState
from tests.celery_broker.helpers import job_of
from tests.celery_broker.results import make_results_url
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import SHORT_LEASE, ManageProcess, database_of_this_run

pytestmark = pytest.mark.slow

WAIT = {"timeout": 60, "interval": 0.02}


@pytest.fixture
def events(tmp_path):
    """Return a function that lists what the tasks and receivers have recorded."""
    (tmp_path / "events").touch()
    return lambda: (tmp_path / "events").read_text().splitlines()


@pytest.fixture
def start(app, tmp_path, events):
    """Return a function that starts a worker without flags for queues. This process only sends tasks by name."""
    app.conf.result_backend = make_results_url(tmp_path)
    celery = {"CELERY_RESULT_BACKEND": app.conf.result_backend, "CELERY_EVENTS": str(tmp_path / "events")}
    environment = {"DJANGO_SETTINGS_MODULE": "tests.celery_broker.settings", "SCENARIO_CELERY": json.dumps(celery)}
    started = []

    def start(*flags, **settings):
        arguments = ("pgbroker_worker", "--child-processes", "1", *flags)
        started.append(ManageProcess(arguments, settings, database_of_this_run(), environment))
        return started[-1].wait_until_ready()

    yield start
    for process in started:
        process.kill()
        print(process.output)  # noqa: T201 - shown by pytest where a test fails


@pytest.mark.oldest
@pytest.mark.expects_errors("job.dead")
def test_a_worker_from_start_to_shutdown(app, start, events):
    worker = start(DRAIN_SECONDS=0.2)
    assert app.send_task("add", [1, 2], queue="new:queue").get(**WAIT) == 3
    assert app.send_task("slow_query").get(**WAIT) == "cleaned up"
    with pytest.raises(TimeLimitExceeded):
        app.send_task("limited", ["limited"]).get(**WAIT)

    wait_until(lambda: "heartbeat_sent" in events(), "a heartbeat")
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0
    seen = [each for each in events() if each not in ("heartbeat_sent", "limited")]
    assert seen[:4] == ["celeryd_init", "worker_init", "worker_process_init", "worker_ready"]
    # The signal thread sends worker_shutting_down, so an idle child can exit first.
    assert sorted(seen[4:6]) == ["worker_process_shutdown", "worker_shutting_down"]
    assert seen[6:] == ["worker_shutdown"]
    assert events().count("limited") == 1


@pytest.mark.parametrize("victim", ["worker", "child"])
@pytest.mark.expects_errors("job.dead")
def test_only_a_task_with_acks_late_runs_again_after_a_crash(app, start, events, victim):
    results = {}
    for name in (f"kill_{victim}", f"kill_{victim}_late"):
        if victim == "worker" or not results:
            # A worker that is killed just after it has reclaimed a task doesn't store that task's result.
            worker = start(*(["--no-maintenance"] if victim == "worker" else []), **SHORT_LEASE)
        results[name] = app.send_task(name, [name])
        if victim == "worker":
            assert worker.wait() == -signal.SIGKILL
    if victim == "worker":
        start(**SHORT_LEASE)
    (early_name, early), (late_name, late) = results.items()

    assert late.get(**WAIT) == "survived"
    with pytest.raises(WorkerLostError):
        early.get(**WAIT)
    assert (events().count(early_name), events().count(late_name)) == (1, 2)
    assert job_of(early).status() is JobState.DEAD

    broker.redrive_jobs(job_of(early).id, actor="test")
    wait_until(lambda: job_of(early).status().is_finished, "the redriven job runs")
    assert app.AsyncResult(early.id).get(**WAIT) == "survived"


@pytest.mark.parametrize("name", ["out_of_memory", "out_of_memory_late"])
@pytest.mark.expects_errors("job.dead")
def test_crashes_quarantine_neither_a_task_nor_its_name(app, start, name):
    start(QUARANTINE_TYPE_AFTER_DEATHS=2, QUARANTINE_AFTER_DEATHS=2)
    for result in [app.send_task(name, [True]) for _ in range(3)]:
        with pytest.raises(WorkerLostError):
            result.get(**WAIT)
    assert app.send_task(name, [False]).get(**WAIT) == "healthy"


@pytest.mark.expects_errors("job.dead")
def test_a_shutdown_waits_for_a_task_and_a_second_signal_does_not_repeat_it(app, start, events):
    worker = start(DRAIN_SECONDS=0)
    result = app.send_task("sleep", ["sleep"])
    wait_until(lambda: "sleep" in events(), "the task starts")
    worker.send(signal.SIGTERM)
    wait_until(lambda: "job_ids=" in worker.output, "the grace period is over")
    assert job_of(result).status() is JobState.RUNNING
    worker.send_again(signal.SIGTERM)

    with pytest.raises(WorkerLostError):
        result.get(**WAIT)
    assert job_of(result).status() is JobState.DEAD


@pytest.mark.expects_errors("job.dead")
def test_the_time_limit_of_a_call_and_terminate(app, start, events):
    start()
    with pytest.raises(TimeLimitExceeded):
        app.send_task("sleep", ["timed"], time_limit=1).get(**WAIT)

    result = app.send_task("sleep", ["terminated"])
    wait_until(lambda: "terminated" in events(), "the task starts")
    result.revoke(terminate=True)
    with pytest.raises(TaskRevokedError):
        result.get(**WAIT)
    assert app.send_task("add", [1, 1]).get(**WAIT) == 2
    wait_until(lambda: "task_revoked" in events(), "the signal is sent")
    assert (events().count("timed"), events().count("task_revoked")) == (1, 1)


def test_the_celery_program(app, start, events, tmp_path):
    def celery(*arguments):
        environment = {"DJANGO_SETTINGS_MODULE": "tests.celery_broker.settings", "C_FORCE_ROOT": "1"}
        environment["SCENARIO_CELERY"] = json.dumps({"CELERY_EVENTS": str(tmp_path / "events")})
        # The installed package loads this module through an entry point.
        script = "import django_pgbroker.contrib.celery.cli, celery.__main__ as program; program.main()"
        process = ManageProcess(
            ("-A", "tests.celery_broker.shop.app", *arguments), {}, database_of_this_run(), environment,
            program=("-c", script),
        )  # fmt: skip
        return process.wait(), process.output

    start(HEARTBEAT_SECONDS=30)  # A worker that has missed five heartbeats doesn't reply.
    status, output = celery("inspect", "ping")
    assert (status, "pong" in output) == (0, True)
    status, output = celery("call", "add", "--args", "[1, 2]")
    assert app.AsyncResult(output.split()[-1]).get(**WAIT) == 3
