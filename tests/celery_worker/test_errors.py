"""Celery's worker loses and repeats no task when it can't read, start or stop one."""

import os
import signal
from contextlib import contextmanager

import pytest
from celery.exceptions import WorkerLostError

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, Job, Worker
from tests.celery_broker.helpers import job_of
from tests.celery_worker.test_control import REPLY
from tests.celery_worker.workers import WAIT, final_state, processes_of, sidecar_of
from tests.fixtures.worker_logs import KILLED_CHILD_ERRORS
from tests.maintenance.waiting import wait_until
from tests.row_level_security.roles import run_sql
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = pytest.mark.slow

#: Maintenance can run while a table is missing.
hides_a_table = pytest.mark.expects_errors("maintenance.failed", "UndefinedTable", "ProgrammingError")


@contextmanager
def missing(table):
    run_sql(f"alter table pgbroker.{table} rename to missing")
    try:
        yield
    finally:
        run_sql(f"alter table pgbroker.missing rename to {table}")


def wait_for_log(worker, event):
    wait_until(lambda: worker.has_logged(event), f"{event} is logged")


def test_a_task_with_an_unreadable_message_is_retried_until_it_can_be_read(site):
    result = site.send("note", "repaired")
    change = "update pgbroker.job_payload set arguments = arguments || jsonb_build_object('envelope', %s::text)"
    envelope = Job.objects.get().payload.arguments["envelope"]
    run_sql(change, ["?"])
    worker = site.start()
    wait_for_log(worker, "job.failed")
    assert "repaired" not in site.records

    run_sql(change, [envelope])
    assert (final_state(result), site.records.count("repaired")) == (JobState.COMPLETED, 1)


@pytest.mark.expects_errors("job.dead")
def test_a_task_without_acks_late_does_not_start_after_an_earlier_claim_was_lost(site):
    result = site.send("wait", "requeued")
    run_sql("update pgbroker.job set lapses = 1")  # As after a reclaim by a process that didn't know the task.
    site.start()

    with pytest.raises(WorkerLostError):
        result.get(**WAIT)
    assert (final_state(result), site.records.count("requeued")) == (JobState.DEAD, 0)


@hides_a_table
def test_a_task_waits_while_its_revocations_cannot_be_read(site):
    result = site.send("note", "waited")
    with missing("revocation"):
        worker = site.start()
        wait_for_log(worker, "celery.delivery_failed")
        assert "waited" not in site.records

    assert final_state(result) is JobState.COMPLETED
    assert (site.records.count("waited"), ArchivedJob.objects.get().attempt) == (1, 1)


def test_a_task_that_is_revoked_on_its_way_to_the_pool_frees_its_slot(site):
    site.start()

    assert final_state(site.send("revoked_on_receipt", "started")) is JobState.CANCELLED
    assert site.call("add", 1, 2) == 3
    assert "started" not in site.records


@pytest.mark.expects_errors("job.dead", *KILLED_CHILD_ERRORS)
def test_a_child_that_dies_after_its_success_or_in_its_last_attempt(site):
    last = site.send("die_requeued", "last")
    run_sql("update pgbroker.job set max_attempts = 1")
    succeeded = site.send("die_after_success", "succeeded")
    site.start()

    assert (final_state(succeeded), succeeded.state) == (JobState.COMPLETED, "SUCCESS")
    assert final_state(last) is JobState.DEAD
    assert [site.records.count(each) for each in ("last", "succeeded")] == [1, 1]


@pytest.mark.expects_errors("job.dead", "WorkerLostError")
def test_a_thread_that_exits_frees_its_slot(site):
    site.start("-P threads -c 1")

    assert final_state(site.send("exit")) is JobState.DEAD
    assert site.call("add", 1, 2) == 3


@pytest.mark.expects_errors("handler.abandoned")
@pytest.mark.parametrize("held_by", ["thread", "batch"])
def test_a_task_that_cannot_be_terminated_is_cancelled_and_its_late_outcome_ignored(site, held_by):
    site.start("-P threads -c 1", STOP_GRACE_SECONDS=1)
    cancelled = site.begin("cancelled") if held_by == "thread" else site.send("batch", 0)
    if held_by == "batch":
        assert site.call("add", 1, 1) == 2  # So the batch holds the earlier message.
    broker.cancel_jobs(job_of(cancelled).id, actor="test")
    assert final_state(cancelled) is JobState.CANCELLED

    site.finish("cancelled")
    others = [site.send("batch", 0) for _ in range(3 if held_by == "thread" else 2)]
    assert {final_state(each) for each in others} == {JobState.COMPLETED}
    assert job_of(cancelled).status() is JobState.CANCELLED


def test_the_outcome_of_a_thread_that_lost_its_lease_is_rejected(site):
    worker = site.start("-P threads -c 1")
    result = site.begin("lost", "wait_late")
    run_sql("update pgbroker.job set lease_token = lease_token + 1")
    wait_for_log(worker, "lease.lost")
    site.finish("lost")

    assert final_state(site.send("add", 1, 2)) is JobState.COMPLETED
    assert job_of(result).status() is JobState.RUNNING


@pytest.mark.expects_errors("celery.sidecar_exited")
def test_a_worker_without_its_sidecar_exits_although_a_thread_is_busy(site):
    worker = site.start("-P threads -c 1", **SHORT_LEASE)
    site.begin("endless", "wait_late")
    os.kill(sidecar_of(worker), signal.SIGKILL)

    assert worker.wait() == 1


@hides_a_table
def test_the_sidecar_of_a_killed_worker_exits_although_it_cannot_save_the_outcomes(site):
    worker = site.start(DRAIN_SECONDS=0)
    site.begin("lost", "wait_late")
    with missing("execution"):
        worker.send(signal.SIGKILL)
        wait_until(lambda: not processes_of(worker), "no process is left", seconds=60)

    assert Job.objects.get().state == JobState.RUNNING  # Until its lease expires.


@pytest.mark.expects_errors("celery.result_not_stored", "FileNotFoundError", "ImproperlyConfigured", "Terminated")
def test_a_task_is_cancelled_while_the_result_backend_is_down(site):
    worker = site.start(STOP_GRACE_SECONDS=120)  # Celery must report the task before it is abandoned.
    result = site.begin("cancelled")
    site.wait_until_listed(worker, "active", 1)
    away = (site.folder / "results").rename(site.folder / "away")
    broker.cancel_jobs(job_of(result).id, actor="test")

    assert final_state(result) is JobState.CANCELLED
    wait_for_log(worker, "celery.result_not_stored")
    away.rename(site.folder / "results")
    assert site.call("add", 1, 2) == 3


@pytest.mark.expects_errors("celery.rate_limit_failed")
@hides_a_table
def test_a_worker_outlasts_commands_that_fail(app, site):
    worker = site.start("-P threads -c 1")
    broker.resize_worker(Worker.objects.get().id, 2, actor="test")
    wait_for_log(worker, "WARNING/MainProcess] worker.command_received")
    with missing("audit_entry"):
        app.control.rate_limit("add", "1/h", **REPLY)
        wait_for_log(worker, "celery.rate_limit_failed")

    assert [site.call("add", 1, each) for each in (1, 2)] == [2, 3]
    assert Worker.objects.get().concurrency == 1


@hides_a_table
def test_a_worker_subscribes_to_commands_once_it_can(app, site):
    with missing("celery_subscription"):
        worker = site.run("worker", "-c", "1", "-n", "late@test")
        wait_for_log(worker, "celery.relay_failed")

    assert site.call("add", 1, 2) == 3
    assert app.control.ping(limit=1, timeout=60) == [{"late@test": {"ok": "pong"}}]


@pytest.mark.expects_errors("ConfigurationError", "worker.start_failed", "celery.sidecar_exited", "ModuleNotFoundError")
@pytest.mark.parametrize(
    ("options", "named"),
    [({"INLINE": True}, "INLINE"), ({"QUEUES": ["default"]}, "QUEUES"), ({"MIDDLEWARE": ["no.such"]}, "no.such")],
)
def test_a_worker_with_unusable_settings_exits_and_takes_no_task(site, monkeypatch, options, named):
    monkeypatch.setenv("CELERY_SKIP_CHECKS", "1")
    site.send("add", 1, 2)
    worker = site.run("worker", "-c", "1", "-Q", "celery,undeclared", **options)

    assert worker.wait() == 1
    wait_until(lambda: not processes_of(worker), "no process is left")
    assert worker.has_logged(named)
    assert Job.objects.values_list("state", "attempt").get() == (JobState.PENDING, 0)
