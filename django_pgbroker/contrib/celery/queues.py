"""Find the job queue for one of Celery's queues. ``runtime.default_queue`` has the rule."""

import json
from collections.abc import Iterable
from typing import Any

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import get_app, read_setting
from django_pgbroker.contrib.celery.names import queue_name
from django_pgbroker.domain.internal_headers import CELERY_HEADER
from django_pgbroker.domain.states import JobState
from django_pgbroker.lazy import lazy_function
from django_pgbroker.models import Job
from django_pgbroker.runtime import default_queue
from django_pgbroker.tenancy import all_tenants

_move_jobs = lazy_function("django_pgbroker.operations.actions.jobs.move_jobs")


def own_queue(app: Any = None) -> str:
    return queue_name(read_setting(app or get_app(), "task_default_queue"))


def declare_default_name(alias: str) -> None:
    default_queue.declare_name(queue_name(get_app().conf.task_default_queue), alias)


def load_default_name(app: Any = None) -> bool:
    """Call this before ``find_job_queue()``, where a query is allowed."""
    return default_queue.load_name(own_queue(app))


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


def collect_tasks(celery_queues: Iterable[str]) -> bool:
    """Fetch the tasks whose sender didn't know the default queue's name, as in 0.4.0. Return whether more may come."""
    settings, expects_more = get_settings(), False
    for name in celery_queues:
        target, own = find_job_queue(name), queue_name(name)
        sources = {own, settings.default_queue if own == own_queue() else own} - {target}
        expects_more = expects_more or settings.default_queue in sources
        jobs = Job.objects.using(settings.database_of(target)).filter(
            queue__name__in=sources - (set(settings.routes.values()) - {settings.default_queue}),
            state__in=(JobState.PENDING, JobState.SCHEDULED, JobState.PARKED),
            payload__headers__contains={CELERY_HEADER: 1},
            payload__arguments__envelope__startswith=f'{{"queue":{json.dumps(name)},',
        )
        with all_tenants():
            while ids := list(jobs.order_by().values_list("pk", flat=True)[:1000]):
                if not _move_jobs(ids, target, actor="celery", using=jobs.db).changed:
                    return True
    return expects_more
