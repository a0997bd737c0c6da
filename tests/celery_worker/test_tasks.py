"""Celery's own worker runs tasks as it does on any broker, and each task is a job with its outcome."""

import signal

import celery
import pytest
from celery.contrib.testing.worker import start_worker
from celery.exceptions import TaskRevokedError, TimeLimitExceeded, WorkerLostError
from django.db import transaction

import django_pgbroker as broker
from django_pgbroker import JobState, jobs_for
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Execution, JobType, Worker
from tests.celery_broker.helpers import job_of
from tests.celery_worker.workers import WAIT, final_state
from tests.fixtures.worker_logs import KILLED_CHILD_ERRORS, TIME_LIMIT_ERRORS
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow


def attempts_of(result):
    final_state(result)
    return list(Execution.objects.filter(job_id=job_of(result).id).order_by("finished_at"))


@pytest.mark.oldest
@pytest.mark.parametrize("pool", ["prefork", "threads", "solo", "gevent"])
def test_each_outcome_reaches_the_job(app, site, pool):
    worker = site.start(f"-P {pool} -c 2")

    with transaction.atomic():
        site.send("note", "rolled back")
        transaction.set_rollback(True)
    added = site.send("add", 1, 2)
    assert (added.get(**WAIT), final_state(added), job_of(added).wait(1)) == (3, JobState.COMPLETED, "3")

    failed = [site.send("fail", order_id) for order_id in (1, 22)]
    first, second = (attempts_of(each)[0] for each in failed)
    assert (final_state(failed[0]), failed[0].state) == (JobState.DEAD, "FAILURE")
    assert (first.error_class, first.fingerprint) == ("builtins.ValueError", second.fingerprint)
    assert all(part in first.traceback for part in ("KeyError", "in fail"))

    retried = site.send("retry", [])
    assert retried.get(**WAIT) == [0, 1]
    assert [each.outcome for each in attempts_of(retried)] == [Outcome.FAILED, Outcome.FAILED, Outcome.COMPLETED]
    site.send("quiet_retry")
    site.wait_for("quiet 1")

    assert site.call("reject", "requeued", True) is True
    assert final_state(site.send("reject", "rejected", False)) is JobState.DEAD
    assert final_state(site.send("ignore")) is JobState.COMPLETED
    expired = site.send("wait", "expired", expires=-1)
    assert (final_state(expired), expired.state) == (JobState.CANCELLED, "REVOKED")
    steps = app.signature("add", (1, 1)) | app.signature("add", (5,))
    assert steps.delay().get(**WAIT) == 7

    worker.send(signal.SIGTERM)
    assert worker.wait() == 0
    assert worker.has_closed_output
    assert not {"rolled back", "expired"} & set(site.records)
    assert [site.records.count(name) for name in ("worker_init", "worker_ready", "worker_shutdown")] == [1, 1, 1]


def test_the_worker_is_celerys_own(site):
    worker = site.start(
        "-c 1", program=("-m", "tests.celery_worker.site.launcher", "-A", "tests.celery_worker.site.app")
    )

    assert site.call("from_urls") == "found"
    seen = site.call("describe")
    assert (seen["set_up_by"], seen["index"]) == (["celeryd_init", "celeryd_after_setup"], 0)
    wait_until(lambda: worker.has_logged("printed by a task") and worker.has_logged("logged by a task"), "the output")
    assert site.call("session") == site.call("session") == ["0", None]
    assert site.call("alarm") == "alarm"
    assert "alarm cleaned up" in site.records
    wait_until(lambda: worker.has_logged("Soft time limit (0.3s) exceeded"), "Celery logs the limit")

    batch = [site.send("batch", number) for number in range(3)]
    assert {final_state(each) for each in batch} == {JobState.COMPLETED}
    assert "batch [0, 1, 2]" in site.records

    signalled = site.begin("signalled")
    signalled.revoke(terminate=True, signal="SIGUSR1")
    site.wait_for("signalled cleaned up")
    assert final_state(signalled) is JobState.CANCELLED
    assert site.records.count("task_revoked") == 1


@pytest.mark.oldest
@pytest.mark.expects_errors(*KILLED_CHILD_ERRORS, *TIME_LIMIT_ERRORS, "SoftTimeLimitExceeded")
def test_lost_children_and_time_limits(site):
    site.start("-c 3 --max-tasks-per-child 2", QUARANTINE_TYPE_AFTER_DEATHS=2)
    lost = []
    for number in range(3):  # One at a time, because Celery can repeat a task if two children die together.
        lost.append(each := site.send("die", f"die {number}"))
        with pytest.raises(WorkerLostError):
            each.get(**WAIT)
        assert (final_state(each), attempts_of(each)[0].outcome) == (JobState.DEAD, Outcome.LOST)
    assert site.call("die", "die 0") == "survived"
    assert JobType.objects.get(name="die").quarantined_at is None
    assert site.call("die_requeued", "requeued") == "survived"

    broker.redrive_jobs(job_of(lost[1]).id, actor="test")
    assert final_state(lost[1]) is JobState.COMPLETED

    for name in ("overrun", "overrun_late"):
        limited = site.send(name, name, time_limit=0.5)
        with pytest.raises(TimeLimitExceeded):
            limited.get(**WAIT)
        site.wait_for(f"{name} on_timeout soft=False 0.5")
        assert [each.outcome for each in attempts_of(limited)] == [Outcome.TIMED_OUT]
        assert final_state(limited) is JobState.DEAD
        # Celery 5.5 doesn't call it after a hard limit on any broker.
        assert site.records.count(f"{name} on_failure TimeLimitExceeded") == (celery.VERSION >= (5, 7))

    warned = site.send("overrun", "soft", soft_time_limit=0.5)
    assert [each.error_class for each in attempts_of(warned)] == ["billiard.exceptions.SoftTimeLimitExceeded"]
    assert (final_state(warned), warned.state) == (JobState.DEAD, "FAILURE")
    assert {"soft on_timeout soft=True 0.5", "soft on_failure SoftTimeLimitExceeded"} <= set(site.records)


def test_celery_waits_for_no_delay_or_limit_a_second_time(site):
    site.start()
    delayed = site.send("describe", countdown=3600)
    broker.run_jobs_now(job_of(delayed).id, actor="test")
    assert delayed.get(**WAIT)["eta"] is not None

    assert site.call("limited") == "ran"
    waiting = site.send("limited")
    wait_until(lambda: job_of(waiting).status() not in (JobState.PENDING, JobState.RUNNING), "it waits for the limit")
    assert not job_of(waiting).status().is_finished


def test_a_retry_in_another_queue_is_a_new_job(site):
    site.start("-c 1 -Q celery,other")
    result = site.send("retry", [], "other")
    assert result.get(**WAIT) == [0, 1]
    wait_until(lambda: [each.status() for each in jobs_for(f"celery:{result.id}")] == [JobState.COMPLETED] * 2, "both")


@pytest.mark.expects_errors("ContentDisallowed")
def test_a_message_that_celery_refuses_is_a_dead_letter(app, site):
    site.start()
    app.conf.accept_content = ["json", "pickle"]
    refused = site.send("add", 1, 2, serializer="pickle")
    assert final_state(refused) is JobState.DEAD
    assert "ContentDisallowed" in attempts_of(refused)[0].error_class
    assert site.call("add", 1, 1) == 2


def test_a_revoked_later_step_never_runs_on_a_new_worker(app, site):
    steps = app.signature("add", (1, 1)) | app.signature("note")
    result = steps.delay()
    result.revoke()
    site.start()
    site.wait_for("task_revoked")
    assert (final_state(result), "2" in site.records) == (JobState.CANCELLED, False)
    with pytest.raises(TaskRevokedError):
        result.get(**WAIT)


def test_a_task_acts_for_its_tenant(site, settings):
    settings.PGBROKER = {"TENANCY": True}
    site.start("-P threads -c 1", TENANCY=True)
    with broker.tenant("acme"):
        assert site.call("describe")["tenant"] == "acme"
        child = site.app.AsyncResult(site.call("spawn"))
        final_state(child)
        assert ArchivedJob.objects.get(id=job_of(child).id).tenant.name == "acme"
    assert site.call("describe")["tenant"] == "default"


def test_embedded_beat_and_autoscale(site):
    schedule = {"tick": {"task": "note", "schedule": 0.2, "args": ["tick"]}}
    worker = site.start(f"--autoscale 4,1 -B -s {site.folder}/schedule", CELERY_BEAT_SCHEDULE=schedule)
    for name in "abc":
        site.begin(name)
    site.wait_for("tick", site.records.count("tick") + 2)
    for name in "abc":
        site.finish(name)
    worker.send(signal.SIGTERM)
    assert (worker.wait(), worker.has_closed_output) == (0, True)


@pytest.mark.expects_errors("job.dead")
def test_both_kinds_of_worker_serve_one_queue(site):
    first = site.start()
    retried = site.send("retry", [], countdown=0)
    site.begin("blocking")
    site.run("pgbroker_worker", "--child-processes", "1", program=("manage.py",))
    wait_until(lambda: Worker.objects.count() == 2, "it starts")
    assert retried.get(**WAIT) == [0, 1]
    failed = [site.send("fail", 1)]
    final_state(failed[0])
    assert len(site.app.control.ping(limit=2, timeout=30)) == 2

    site.workers[1].send(signal.SIGTERM)
    site.workers[1].wait()
    site.finish("blocking")
    failed.append(site.send("fail", 2))
    ours, celerys = (attempts_of(each)[0] for each in failed)
    assert (ours.fingerprint, ours.worker_id != celerys.worker_id) == (celerys.fingerprint, True)
    assert first.is_alive


@pytest.mark.filterwarnings("ignore:This process.*is multi-threaded")
def test_start_worker_in_a_test(app, echo, monkeypatch):
    # Celery would set the root logger's level to ERROR, and hide warnings from all later tests in this process.
    monkeypatch.setattr(app.log, "setup", lambda *_, **__: None)
    with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
        result = echo.delay(1)
        assert result.get(**WAIT) == [[1], {}]
    assert job_of(result).status() is JobState.COMPLETED
