"""Find out whether Celery's own worker runs a task. Advice about logs, stacks and workers depends on it."""

import os
import sys
from shlex import quote
from typing import Any

from django.conf import settings
from django.db.models import OuterRef, Subquery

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
    worker = worker or Worker.objects.using(job._state.db).filter(queues__has_key=job.queue.name).order_by("pk").last()
    return worker is None or worker.is_celery


def write_celery_commands() -> dict[int | None, str]:
    """Return the command for each queue whose last worker was Celery's, by ID, and then also one for ``None``."""
    workers = Worker.objects.filter(queues__has_key=OuterRef("name")).order_by("-pk")
    queues = list(Queue.objects.alias(is_celery=Subquery(workers.values("is_celery")[:1])).filter(is_celery=True))
    return {queue and queue.pk: write_worker_command(queue) for queue in ([None, *queues] if queues else ())}


def write_worker_command(queue: Queue | None) -> str:
    """Return the command that starts Celery's worker. It has the manual's ``proj`` if the app's module is unusual."""
    package = (settings.SETTINGS_MODULE or "").partition(".")[0]
    app = os.environ.get("CELERY_APP") or (package if f"{package}.celery" in sys.modules else "proj")
    default = get_settings().default_queue
    name = queue and {default: queue.celery_name, f"celery.{default}": default}.get(queue.name, queue.name)
    return f"celery -A {quote(app)} worker" + (f" -Q {quote(name)}" if name else "")
