"""Find out whether Celery's own worker runs a task. Advice about logs, stacks and workers depends on it."""

import os
import sys
from collections.abc import Collection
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


def write_celery_commands(queue_ids: Collection[int | None]) -> dict[int | None, str]:
    """Return the command for each queue whose last worker was Celery's. ``None`` stands for all queues."""
    workers = Worker.objects.order_by("-pk").values_list("is_celery", flat=True)
    last = Subquery(workers.filter(queues__has_key=OuterRef("name"))[:1])
    queues = Queue.objects.filter(pk__in=list(filter(None, queue_ids))).alias(is_celery=last).filter(is_celery=True)
    commands: dict[int | None, str] = {queue.pk: write_worker_command(queue) for queue in queues}
    if None in queue_ids and workers.first():
        commands[None] = write_worker_command(None)
    return commands


def write_worker_command(queue: Queue | None) -> str:
    """Return the command that starts Celery's worker. It has the manual's ``proj`` if the app's module is unusual."""
    package = (settings.SETTINGS_MODULE or "").partition(".")[0]
    app = os.environ.get("CELERY_APP") or (package if f"{package}.celery" in sys.modules else "proj")
    default = get_settings().default_queue
    name = queue and {default: queue.celery_name, f"celery.{default}": default}.get(queue.name, queue.name)
    return f"celery -A {quote(app)} worker" + (f" -Q {quote(name)}" if name else "")
