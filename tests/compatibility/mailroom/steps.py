"""Create tasks with one version and check them with another. Uses only the public API of 0.3.0.

Steps run in separate processes. A task's ID is its label, so they don't have to pass IDs to each other.
"""

import json
import time
from datetime import UTC, datetime
from decimal import Decimal
from io import StringIO
from pathlib import Path
from uuid import UUID

from celery.exceptions import TaskRevokedError, WorkerLostError
from django.core.management import CommandError, call_command
from django.db import DatabaseError, connection
from django.utils import timezone

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, Job

from . import jobs, tasks
from .celery import app

FINISHED = {JobState.COMPLETED, JobState.CANCELLED, JobState.DEAD}

VALUES = ["zwölf\0", {"b": 1, "a": None}, Decimal("19.90"), UUID(int=7), datetime(2030, 1, 2, 3, tzinfo=UTC)]


def migrate():
    call_command("migrate", verbosity=0)


def send(task, label, *args, **options):
    task.apply_async([label, *args], task_id=label, **options)


def job_of(label):
    """A task has one job, however often it is retried or redriven."""
    [handle] = broker.jobs_for(f"celery:{label}")
    return handle


def wait_for(label, state):
    """The test's timeout for this process ends the wait."""
    while (states := [each.status() for each in broker.jobs_for(f"celery:{label}")]) != [state]:
        assert (FINISHED - {state}).isdisjoint(states), f"{label}: {states}"
        time.sleep(0.02)


def result_of(label, state=JobState.COMPLETED):
    """Return the value or exception in Celery's result backend, once the task's job has this state."""
    wait_for(label, state)
    return app.AsyncResult(label).get(timeout=60, interval=0.02, propagate=False)


def sql(text, *params):
    with connection.cursor() as cursor:
        cursor.execute(text, params)


def check_alerts():
    """Send the alerts that are due, without waiting for the channel's pause to end."""
    sql("update pgbroker.alert_channel set paused_until = now()")
    call_command("pgbroker_alerts", "check")


def print_page(page):
    """A later page has a higher priority, so only the stored sequence key keeps the pages in order."""
    arguments = json.dumps({"printer": 1, "page": page})
    sql("select pgbroker.enqueue('mailroom.print', %s, queue => 'print', priority => %s)", arguments, page)


def start_retry():
    send(tasks.retry, "retried")
    wait_for("retried", JobState.SCHEDULED)


def finish_retry():
    assert broker.run_jobs_now([job_of("retried").id], actor="ada").changed == 1
    assert result_of("retried") == {"page": 2, "retries": 1}


def revoke():
    """Revoke a task that has a job, and two that are not sent yet."""
    send(tasks.echo, "revoked while waiting", countdown=3600)
    app.control.revoke(["revoked while waiting", "revoked by ID"])
    app.control.revoke_by_stamped_headers({"batch": "recalled"})


def check_revoked():
    send(tasks.echo, "revoked by ID")
    tasks.echo.s("revoked by stamp").stamp(batch="recalled").apply_async(task_id="revoked by stamp")
    for label in ("revoked while waiting", "revoked by ID", "revoked by stamp"):
        assert isinstance(result_of(label, JobState.CANCELLED), TaskRevokedError)


def send_chain():
    """The message of the first task contains the second, which runs on the other queue."""
    first = tasks.echo.s("first link", 21).set(task_id="first link")
    (first | tasks.double.s("second link").set(task_id="second link", queue="other")).delay()


def check_chain():
    assert result_of("second link") == 42


def has_log():
    call_command("pgbroker_jobs", "logs", str(job_of("reported").id), stdout=(output := StringIO()))
    return "Opening reported" in output.getvalue()


def fail():
    """Leave a dead letter with a log, and an alert that was sent."""
    send(tasks.broken, "reported", "KeyError")
    assert isinstance(result_of("reported", JobState.DEAD), KeyError)
    while not has_log():
        time.sleep(0.02)
    check_alerts()
    assert "KeyError: 'reported'" in Path("inbox").read_text()
    Path("inbox").unlink()


def check_log():
    assert has_log()


def fail_without_mail():
    """Leave another dead letter, whose alert could not be sent."""
    Path("mail-is-down").touch()
    send(tasks.broken, "unreported", "ValueError")
    wait_for("unreported", JobState.DEAD)
    try:
        check_alerts()
    except CommandError:
        Path("mail-is-down").unlink()
    assert not Path("mail-is-down").exists()


def check_unsent_alert():
    check_alerts()
    inbox = Path("inbox").read_text()
    assert ("ValueError: unreported" in inbox, "KeyError: 'reported'" in inbox) == (True, False), inbox


def fill_history():
    """Exceed the history quota of two tenants, hold one of them, and store a pass that finds nothing old enough."""
    for tenant in ("acme", "held"):
        for handle in jobs.stamp.using(tenant=tenant).enqueue_many([{}] * 3):
            handle.wait(60)
    call_command("pgbroker_holds", "place", "held", "--reason", "audit")
    call_command("pgbroker_reaper", "--once")


def check_history():
    """The next pass is due a day after the stored one. This step leaves the clock moved."""

    def count():
        return [ArchivedJob.objects.filter(tenant__name=tenant).count() for tenant in ("acme", "held")]

    assert count() == [3, 3]
    sql(
        "create or replace function pgbroker.clock() returns timestamptz language sql stable parallel safe"
        " as $$ select statement_timestamp() + interval '25 hours' $$"
    )
    call_command("pgbroker_reaper", "--once")
    assert count() == [1, 3]


def start_long_tasks():
    """Start two tasks that are still running when the test kills their worker."""
    for task in (tasks.acks_early, tasks.acks_late):
        send(task, task.name)
        while not Path(f"started {task.name}").exists():
            time.sleep(0.02)


def send_waiting():
    """Without a worker, leave tasks and jobs that have not started, and fill the print queue from SQL."""
    send(tasks.echo, "pending", VALUES, priority=5)
    send(tasks.echo, "compressed", VALUES, compression="gzip")
    send(tasks.echo, "scheduled", VALUES, countdown=3600, expires=7200)
    broker.run_schedule_now("celery:leap day", actor="ada")
    print_page(1)
    print_page(2)


def check_full_queue():
    sqlstate = None
    try:
        print_page(3)
    except DatabaseError as error:
        sqlstate = error.__cause__.sqlstate
    assert sqlstate == "PB001"


def finish():
    """With a running worker, unblock the waiting, dead and interrupted tasks, and check their results."""
    assert broker.run_jobs_now([job_of("scheduled").id], actor="ada").changed == 1
    assert [result_of(label) for label in ("pending", "compressed", "scheduled")] == [VALUES] * 3

    Path("fixed").touch()
    for label in ("reported", "unreported"):
        assert isinstance(result_of(label, JobState.DEAD), KeyError | ValueError)
        assert broker.redrive_jobs([job_of(label).id], actor="ada").changed == 1
        assert result_of(label) == label

    interrupted = [job_of(label).id for label in ("acks_early", "acks_late")]
    assert Job.objects.filter(pk__in=interrupted).update(lease_expires_at=timezone.now()) == 2
    call_command("pgbroker_reaper", "--once")
    assert isinstance(result_of("acks_early", JobState.DEAD), WorkerLostError)
    assert result_of("acks_late") == "acks_late"
