"""In ``migrate``, give the tasks of 0.4.0 the queue and the order that they would get today.

That release stored two of Celery's queues in the default queue, let priorities age, and ran the highest number first.
A task that was sent before any app had run ``migrate`` or a worker can be in the wrong queue too.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from django.db.models import Case, F, Q, QuerySet, TextField, When
from django.db.models.fields.json import KT
from django.db.models.functions import Cast

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.names import queue_name
from django_pgbroker.contrib.celery.priorities import to_job_priority
from django_pgbroker.contrib.celery.queues import find_job_queue, load_default_name, own_queue
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.internal_headers import CELERY_HEADER, STRICT_HEADER
from django_pgbroker.domain.options import HIGHEST_PRIORITY, LOWEST_PRIORITY
from django_pgbroker.models import DeadLetter, Job
from django_pgbroker.runtime.encryption import decrypt_arguments
from django_pgbroker.runtime.names import create_missing_queues
from django_pgbroker.runtime.payloads import read_payload
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway

_BATCH = 500


class _Change(NamedTuple):
    source: str
    old_priority: int
    target: str
    priority: int
    headers: str


def convert_old_tasks(alias: str) -> None:
    """Convert the waiting tasks and dead letters that have the old header, and report those that are left."""
    waiting = Job.objects.using(alias).alias(headers=F("payload__headers"), arguments=F("payload__arguments"))
    left = _convert(waiting, _move_waiting) + _convert(DeadLetter.objects.using(alias), _move_dead)
    if left:
        telemetry.warning(
            "celery.tasks_not_converted",
            f"Could not convert {counted(left.total(), 'Celery task')}, which may be in another app's queue. Before "
            f"you start workers, run `manage.py migrate` again when they are no longer {' or '.join(left)}.",
            database=alias,
        )


def _convert(tasks: QuerySet[Any], move: Callable[[CallerGateway, dict[str, Any]], int]) -> Counter[str]:
    """Return the number of tasks that are left, by cause."""
    gateway, left, is_storage_down = CallerGateway(tasks.db), Counter[str](), False
    for batch in _read_batches(tasks):
        load_default_name()
        changes: dict[_Change, list[int]] = defaultdict(list)
        for job_id, queue, priority, tenant, envelope, stored in batch:
            if is_storage_down and not envelope:  # Don't wait for a timeout for each file.
                left["in a storage that is down"] += 1
                continue
            try:
                text = envelope or decrypt_arguments(json.loads(read_payload(stored)), tenant)["envelope"]
                sent = TaskMessage.from_arguments({"task_id": "", "body": "", "envelope": text})
            except Exception as error:
                left[f"unreadable ({type(error).__name__})"] += 1
                is_storage_down |= not (envelope or isinstance(error, PgbrokerError))
            else:
                if change := _plan(queue, priority, sent):
                    changes[change].append(job_id)
        for change, ids in changes.items():
            create_missing_queues(gateway, [change.target])
            with gateway.all_or_nothing(read_committed=True):
                moved = move(gateway, change._asdict() | {"ids": array_of_integers(ids)})
            left["paused, running or locked"] += len(ids) - moved
    return +left


def _read_batches(tasks: QuerySet[Any]) -> Iterator[list[tuple[Any, ...]]]:
    """A row has the stored arguments only if its envelope is encrypted or in a file."""
    stored = Case(When(~Q(arguments__has_key="envelope"), then=Cast("arguments", TextField())))
    old = tasks.filter(**{f"headers__{CELERY_HEADER}": 1}).order_by("pk")
    rows = old.values_list("pk", "queue__name", "priority", "tenant__name", KT("arguments__envelope"), stored)
    after = 0
    while batch := list(rows.filter(pk__gt=after)[:_BATCH]):
        yield batch
        after = batch[-1][0]


def _plan(queue: str, priority: int, sent: TaskMessage) -> _Change | None:
    """Keep a queue that the settings route to, and a priority that an operator or ``DEFAULT_PRIORITY`` has set."""
    settings, name, target = get_settings(), queue_name(sent.queue), find_job_queue(sent.queue)
    default = settings.default_queue
    if queue == default and name not in (own_queue(), default):
        return None  # It belongs to another app's default queue, and is left to that app. Or an operator has moved it.
    routed = {*settings.routes.values(), *(each.queue for each in settings.tenants.values())}
    should_move = (
        queue in {default} | ({name, f"celery.{name}"} - routed)
        and (settings.queues is None or target in settings.queues)
        and settings.database_of(target) == settings.database_of(queue)
    )
    is_as_sent = priority == min(max(sent.priority, LOWEST_PRIORITY), HIGHEST_PRIORITY)
    new_priority = to_job_priority(sent.priority, is_sent=False) if is_as_sent else priority
    keeps_ageing = not sent.priority and priority == settings.default_priority != 0
    headers = {CELERY_HEADER: 2} | ({STRICT_HEADER: 0} if keeps_ageing else {})
    return _Change(queue, priority, target if should_move else queue, new_priority, json.dumps(headers))


def _move_waiting(gateway: CallerGateway, params: dict[str, Any]) -> int:
    ids = array_of_integers(job_id for (job_id,) in gateway.fetch("lock_old_tasks", params))
    return len(gateway.fetch("move_old_tasks", params | {"ids": ids}))


def _move_dead(gateway: CallerGateway, params: dict[str, Any]) -> int:
    return len(gateway.fetch("move_old_dead_tasks", params))
