"""Find the job queue for one of Celery's queues. ``runtime.default_queue`` has the rule."""

from typing import Any

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import get_app, read_setting
from django_pgbroker.contrib.celery.names import queue_name
from django_pgbroker.runtime import default_queue


def own_queue(app: Any = None) -> str:
    return queue_name(read_setting(app or get_app(), "task_default_queue"))


def declare_default_name(alias: str) -> None:
    default_queue.declare_name(queue_name(get_app().conf.task_default_queue), alias)


def load_default_name(app: Any = None) -> None:
    """Call this before ``find_job_queue()``, where a query is allowed."""
    default_queue.load_name(own_queue(app))


def find_job_queue(celery_queue: str, app: Any = None) -> str:
    return default_queue.find_queue(queue_name(celery_queue), own_queue(app))


def log_renamed_queue(celery_queue: str) -> None:
    name, default = queue_name(celery_queue), get_settings().default_queue
    if name in (own_queue(), default) and (separate := default_queue.find_separate_queue(name, own_queue())) != default:
        effect = f"is the queue {separate!r}, to which the limits and pauses of {default!r} don't apply"
        if find_job_queue(celery_queue) == default:
            effect = f"shares it until you add {separate!r} beside it in PGBROKER['QUEUES'] or 'QUEUE_DATABASES'"
        message = f"The queue {default!r} belongs to another of Celery's queues. Celery's {celery_queue!r} {effect}."
        telemetry.warning("celery.default_queue_taken", message)
