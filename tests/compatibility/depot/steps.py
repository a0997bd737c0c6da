"""Create tasks with one version and check them with another. Uses only the public API of 0.4.0."""

import time
from pathlib import Path

from celery.exceptions import WorkerLostError
from django.core.management import call_command
from django.utils import timezone
from mailroom import tasks
from mailroom.celery import app
from mailroom.steps import VALUES, finish_retry, job_of, result_of, send, sql, start_retry, wait_for

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, DeadLetter, Job

from . import jobs


def wait_until(is_reached):
    """The test's timeout for this process ends the wait."""
    while not is_reached():
        time.sleep(0.02)


def fail():
    """Leave a dead letter of each broker, and a recorded success."""
    send(tasks.broken, "dead", "KeyError")
    send(tasks.broken, "recorded failure", "ValueError", queue="fast")
    send(tasks.echo, "recorded success", 7, queue="fast")
    wait_for("dead", JobState.DEAD)
    wait_for("recorded failure", JobState.DEAD)
    wait_for("recorded success", JobState.COMPLETED)


def start_work():
    """Leave a retry, a snoozed job, and work that is still running when the test kills the workers."""
    start_retry()
    snoozed = jobs.snooze.using(tags=["snoozed"]).enqueue("snoozed")
    jobs.pay.using(tags=["paying"]).enqueue("paying")
    send(tasks.acks_early, "acks_early")
    send(tasks.acks_early, "succeeded")
    send(tasks.acks_late, "acks_late")
    wait_until(lambda: snoozed.status() == JobState.SCHEDULED)
    wait_until(lambda: len(list(Path().glob("started *"))) == 4)


def send_waiting():
    """Without a worker, leave a task on each broker, an unread control command and an unacknowledged success."""
    send(tasks.echo, "pending", VALUES)
    send(tasks.echo, "pending on Redis", VALUES, queue="fast")
    app.control.ping(timeout=0.01)
    # A worker stores this too briefly for the test to kill it in time.
    sql("update pgbroker.job set succeeded_token = lease_token where id = %s", job_of("succeeded").id)


def check_history():
    dead = DeadLetter.objects.filter(job_type__name="broken").order_by("error_class")
    assert list(dead.values_list("id", "error_class")) == [
        (job_of("dead").id, "builtins.KeyError"),
        (job_of("recorded failure").id, "builtins.ValueError"),
    ]
    assert ArchivedJob.objects.get(id=job_of("recorded success").id).state == JobState.COMPLETED


def redrive():
    Path("fixed").touch()
    ids = [job_of(label).id for label in ("dead", "recorded failure")]
    assert broker.redrive_jobs(ids, actor="ada").changed == 2
    assert result_of("dead") == "dead"
    wait_until(lambda: app.AsyncResult("recorded failure").successful())


def finish():
    """With running workers, unblock the waiting and interrupted work, and check its results."""
    assert [result_of(label) for label in ("pending", "pending on Redis")] == [VALUES] * 2
    finish_retry()
    [snoozed], [paying] = broker.jobs_for("snoozed"), broker.jobs_for("paying")
    assert broker.run_jobs_now([snoozed.id], actor="ada").changed == 1
    assert snoozed.wait(60) == "snoozed"

    interrupted = [paying.id, *(job_of(label).id for label in ("acks_early", "acks_late", "succeeded"))]
    assert Job.objects.filter(pk__in=interrupted).update(lease_expires_at=timezone.now()) == 4
    # A worker's own maintenance may hold the lock of this task.
    wait_until(lambda: call_command("pgbroker_reaper", "--once", verbosity=0) or paying.status() == JobState.DEAD)
    assert isinstance(result_of("acks_early", JobState.DEAD), WorkerLostError)
    assert result_of("acks_late") == "acks_late"
    wait_for("succeeded", JobState.COMPLETED)


def ping_both():
    replies = app.control.ping(limit=2, timeout=60)
    assert sorted(node for reply in replies for node in reply) == ["default@depot", "other@depot"]
