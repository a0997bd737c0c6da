"""Find out whether Celery's own worker runs a task. Advice about logs, stacks and workers depends on it."""

import os
import sys
from shlex import quote
from typing import Any

from django.conf import settings

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.internal_headers import CELERY_HEADER
from django_pgbroker.models import Job, Queue, Worker
from django_pgbroker.operations.broker_queues import find_broker_queue


def is_task(job: Any) -> bool:
    """Return whether a live or archived job is a Celery task."""
    headers = getattr(getattr(job, "payload", None) if isinstance(job, Job) else job, "headers", None)
    return isinstance(headers, dict) and CELERY_HEADER in headers


def is_run_by_celery(job: Any, worker: Worker | None = None) -> bool:
    """Return whether a job is a task of Celery's worker, and not of ``pgbroker_worker``.

    Without the ``worker`` of an attempt, the last worker that was started for the job's queue decides.
    """
    if not is_task(job):
        return False
    if find_broker_queue(job.queue.name):
        return True
    worker = worker or find_last_worker(job.queue, job._state.db)
    return worker is None or worker.is_celery


def find_last_worker(queue: Queue | None, using: str) -> Worker | None:
    """Return the last worker that was started for a queue, or without one, for any."""
    workers = Worker.objects.using(using).order_by("pk")
    found: Worker | None = (workers.filter(queues__has_key=queue.name) if queue else workers).last()
    return found


def write_worker_command(queue: Queue | None) -> str:
    """Return the command that starts Celery's worker. It has the manual's ``proj`` if the app's module is unusual."""
    package = (settings.SETTINGS_MODULE or "").partition(".")[0]
    app = os.environ.get("CELERY_APP") or (package if f"{package}.celery" in sys.modules else "proj")
    default = get_settings().default_queue
    name = queue and {default: queue.celery_name, f"celery.{default}": default}.get(queue.name, queue.name)
    return f"celery -A {quote(app)} worker" + (f" -Q {quote(name)}" if name else "")
