"""Create tasks with one version and check them with another. Uses only the public API of 0.4.0."""

import os
from pathlib import Path

from django.conf import settings
from django.core.management import call_command
from mailroom import tasks
from mailroom.steps import job_of, send, wait_for

import django_pgbroker as broker
from django_pgbroker import JobState

QUEUE = os.environ["POSTBOX_QUEUE"]

#: It goes to ``PAYLOAD_STORAGE``.
LARGE = "x" * 100_000


def migrate():
    for alias in settings.DATABASES:
        call_command("migrate", database=alias, verbosity=0)


def leave_attempts():
    """With a running worker, leave a retry and a dead letter."""
    send(tasks.retry, "retried", queue=QUEUE)
    wait_for("retried", JobState.SCHEDULED)
    send(tasks.broken, "dead", "KeyError", queue=QUEUE)
    wait_for("dead", JobState.DEAD)


def send_waiting():
    send(tasks.echo, "pending", queue=QUEUE)
    send(tasks.echo, "large", LARGE, queue=QUEUE)
    send(tasks.echo, "scheduled", queue=QUEUE, countdown=3600)
    assert any(Path("payloads").rglob("*.json"))


def send_foreign():
    """These belong to the first app's default queue."""
    send(tasks.echo, "foreign", queue="celery")
    send(tasks.echo, "large and foreign", LARGE, queue="celery")


def pause():
    broker.pause_queue("default", actor="ada")


def make_due():
    for label in ("retried", "scheduled"):
        for handle in broker.jobs_for(f"celery:{label}"):
            assert broker.run_jobs_now([handle.id], actor="ada").changed == 1


def redrive():
    Path("fixed").touch()
    assert broker.redrive_jobs([job_of("dead").id], actor="ada").changed == 1


def send_priorities():
    send(tasks.echo, "old 9", queue=QUEUE, priority=9)
    send(tasks.echo, "old 7", LARGE, queue=QUEUE, priority=7)
    send(tasks.echo, "old 0", queue=QUEUE, priority=0)


def send_more_priorities():
    for number in range(50):
        send(tasks.echo, f"new 1 of {number}", queue=QUEUE, priority=1)
    send(tasks.echo, "new 8", queue=QUEUE, priority=8)
