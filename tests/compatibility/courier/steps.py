"""Create tasks with one version and check them with another. Uses only the public API of 0.5.0."""

import json
from io import StringIO
from pathlib import Path

from depot.steps import wait_until
from django.core.management import call_command
from django.utils import timezone
from mailroom.celery import app
from mailroom.steps import job_of, send
from mailroom.tasks import echo

import django_pgbroker as broker
from django_pgbroker.models import Job

from . import tasks


def has_rate_limit():
    call_command("pgbroker_limits", "list", "--json", stdout=(output := StringIO()))
    return any(each["name"] == "double" for each in json.loads(output.getvalue())["limits"])


def start_work():
    """Leave a rate limit from a control command, and a running task that has saved its retry."""
    assert not has_rate_limit()
    app.control.rate_limit("double", "7/m")
    wait_until(has_rate_limit)
    send(tasks.retry_and_wait, "saved retry")
    wait_until(Path("started first attempt").exists)


def send_waiting():
    send(echo, "priority 1", priority=1)
    send(echo, "priority 9", priority=9)
    send(echo, "second default", queue="default")
    send(tasks.unrecorded, "unrecorded")


def send_more():
    """These tasks belong between and beside those of the other version."""
    send(echo, "priority 5", priority=5)
    send(echo, "second default again", queue="default")
    labels = ["priority 1", "priority 5", "second default", "second default again"]
    queues = [Job.objects.get(pk=job_of(label).id).queue.name for label in labels]
    assert queues == ["default", "default", "celery.default", "celery.default"]


def finish():
    assert Job.objects.filter(pk=job_of("saved retry").id).update(lease_expires_at=timezone.now()) == 1
    wait_until(lambda: call_command("pgbroker_reaper", "--once", verbosity=0) or app.AsyncResult("saved retry").ready())
    wait_until(lambda: not Job.objects.exists())
    assert broker.jobs_for("celery:unrecorded") == []
    assert has_rate_limit()
