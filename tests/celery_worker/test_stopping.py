"""What happens to the tasks of a Celery worker that stops, or loses a process or a lease."""

import os
import signal
from collections import Counter

import celery
import pytest
from celery.exceptions import TaskRevokedError, WorkerLostError
from django.db import connection, transaction

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, Job, Worker
from tests.celery_broker.helpers import job_of
from tests.celery_worker.workers import WAIT, final_state, processes_of, sidecar_of
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_warm_shutdown_waits_for_running_tasks(site, pool):
    worker = site.start(f"-c 2 -P {pool}", DRAIN_SECONDS=0)
    running, cancelled, waiting = site.begin("running"), site.begin("cancelled"), site.send("add", 1, 1)
    os.killpg(worker.pid, signal.SIGINT)  # Like Ctrl-C.
    wait_until(lambda: Worker.objects.get().draining_at, "it drains")
    expiry = Job.objects.get(id=job_of(running).id).lease_expires_at
    wait_until(lambda: Job.objects.get(id=job_of(running).id).lease_expires_at > expiry, "the lease is renewed")
    if pool == "prefork":
        broker.cancel_jobs(job_of(cancelled).id, actor="test")
        with pytest.raises(TaskRevokedError):
            cancelled.get(**WAIT)

    site.finish("running")
    site.finish("cancelled")
    worker.wait()
    assert (job_of(running).status(), job_of(waiting).status()) == (JobState.COMPLETED, JobState.PENDING)
    assert worker.has_closed_output


@pytest.mark.parametrize("victim", ["worker", "sidecar", "all", "cold"])
@pytest.mark.expects_errors("job.dead", "celery.sidecar_exited")
@pytest.mark.expects_errors(*(("WorkerTerminate", "WorkerLostError", "exited with") if celery.VERSION < (5, 5) else ()))
def test_only_a_task_with_acks_late_runs_again(site, victim):
    worker = site.start("-c 2", **SHORT_LEASE)
    early, late, waiting = site.begin("early"), site.begin("late", "wait_late"), site.send("add", 1, 1)
    if victim == "cold":
        site.wait_until_listed(worker, "active", 2)  # Celery terminates only these.
        worker.send(signal.SIGQUIT)
    else:
        os.kill({"worker": worker.pid, "sidecar": sidecar_of(worker), "all": -worker.pid}[victim], signal.SIGKILL)
    assert worker.wait() != 0 or victim == "cold"
    wait_until(lambda: worker.has_closed_output, "no process is left")

    site.finish("late")
    site.start("-c 1", **SHORT_LEASE)
    final_state(late)  # In a cold shutdown, Celery 5.4 stores a failure first.
    assert (late.get(**WAIT), waiting.get(**WAIT)) == ("late", 2)
    with pytest.raises(WorkerLostError):
        early.get(**WAIT)
    assert (final_state(early), site.records.count("early"), site.records.count("late")) == (JobState.DEAD, 1, 2)


@pytest.mark.oldest
@pytest.mark.parametrize("message", ["task", "command"])
@pytest.mark.expects_errors(*(("exited with",) if celery.VERSION < (5, 5) else ()))
def test_a_message_that_arrives_during_a_cold_shutdown_is_not_passed_to_the_pool(site, message):
    worker = site.start()
    assert final_state(site.send("add", 1, 1)) is JobState.COMPLETED
    site.app.control.broadcast("quit_now")
    site.wait_for("quitting")
    if message == "task":
        site.send("add", 1, 1)
    else:
        site.app.control.broadcast("stats")
    worker.wait()
    assert not worker.has_logged("AttributeError")
    assert [job.state for job in Job.objects.all()] == ([JobState.PENDING] if message == "task" else [])


@pytest.mark.skipif(celery.VERSION < (5, 5), reason="Celery 5.4 kills every child process.")
def test_a_task_that_starts_during_a_cold_shutdown_keeps_its_lease_and_its_outcome(site):
    worker = site.start("-c 1", **SHORT_LEASE)
    [child] = processes_of(worker) - {worker.pid, sidecar_of(worker)}
    assert final_state(site.send("add", 1, 1)) is JobState.COMPLETED
    os.kill(child, signal.SIGSTOP)
    result = site.send("wait", "starting")
    site.wait_until_listed(worker, "reserved", 1)
    site.wait_until_listed(worker, "active", 0)  # Meanwhile, the event loop has written the task to the child.
    worker.send(signal.SIGQUIT)
    os.kill(child, signal.SIGCONT)
    site.wait_for("starting")
    expiry = Job.objects.get().lease_expires_at
    wait_until(lambda: Job.objects.get().lease_expires_at > expiry, "the lease is renewed")

    site.finish("starting")
    worker.wait()
    assert (final_state(result), site.records.count("starting")) == (JobState.COMPLETED, 1)


def test_tasks_that_were_offered_behind_a_slow_one_return_to_their_queue(site):
    with transaction.atomic():
        for number in range(400):
            site.send("work_late", number, 0, ignore_result=True)
            if number == 299:
                slow = site.send("wait_late", "slow")
    site.start("-c 1")
    site.wait_for("slow")
    held = Job.objects.exclude(state=JobState.PENDING, attempt=0).values_list("id", flat=True)
    wait_until(lambda: list(held.all()) == [job_of(slow).id], "only the slow task is held")
    broker.cancel_jobs(job_of(slow).id, actor="test")
    assert final_state(slow) is JobState.CANCELLED
    wait_until(lambda: not Job.objects.exists(), "the others have run")
    assert sorted(int(each[4:]) for each in site.records if each.startswith("end ")) == list(range(400))


@pytest.mark.parametrize("goals", [(200, 500), pytest.param((250, 750, 1500), marks=pytest.mark.drill)], ids=str)
def test_a_warm_shutdown_among_short_tasks_repeats_and_keeps_none(site, goals):
    tasks = goals[-1]
    with transaction.atomic():
        for number in range(tasks):
            site.send("work_late" if number % 50 else "work", number, 0, ignore_result=True)
    for goal in goals:
        worker = site.start("-c 2")
        wait_until(lambda goal=goal: ArchivedJob.objects.count() >= goal, "it is busy")
        worker.send(signal.SIGTERM)
        assert worker.wait() == 0
        assert not Job.objects.exclude(state=JobState.PENDING, attempt=0).exists()
    assert sorted(int(each[4:]) for each in site.records if each.startswith("end ")) == list(range(tasks))
    assert ArchivedJob.objects.filter(state=JobState.COMPLETED).count() == tasks


@pytest.mark.expects_errors("job.dead")
@pytest.mark.parametrize(("tasks", "kills"), [(600, 1), pytest.param(3000, 3, marks=pytest.mark.drill)])
def test_a_crash_leaves_at_most_one_task_per_slot_in_doubt(site, tasks, kills):
    slots = 4
    with transaction.atomic():
        for number in range(tasks):
            site.send("note", f"task {number}", ignore_result=True)
    for _ in range(kills):
        worker = site.start(f"-c {slots}", **SHORT_LEASE)
        goal = len(site.records) + 300
        wait_until(lambda goal=goal: len(site.records) > goal, "it is busy")
        os.killpg(worker.pid, signal.SIGKILL)
    site.start(f"-c {slots}", **SHORT_LEASE)
    wait_until(lambda: not Job.objects.exists(), "every job has finished")

    runs = Counter(each for each in site.records if each.startswith("task "))
    dead = ArchivedJob.objects.filter(state=JobState.DEAD).count()
    assert max(runs.values()) == 1
    assert tasks - len(runs) <= dead <= kills * slots


def test_a_task_is_terminated_when_its_lease_is_lost(site):
    site.start()
    result = site.begin("lost", "wait_late")
    with connection.cursor() as cursor:
        cursor.execute("update pgbroker.job set lease_token = lease_token + 1, lease_expires_at = now()")
    site.wait_for("lost", 2)  # On the only slot.
    assert result.state == "PENDING"
    site.finish("lost")
    assert (result.get(**WAIT), final_state(result)) == ("lost", JobState.COMPLETED)
