"""Give tasks the queue and the order that they would get today, if their sender couldn't know those.

0.4.0 stored two of Celery's queues in the default queue, let priorities age, and ran the highest number first.
And until a name is stored for the default queue, each app takes that queue for its own.
"""

import json
from collections import defaultdict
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
from django_pgbroker.contrib.celery.queues import find_job_queue, load_default_name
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
    """Convert the waiting tasks and dead letters that have the header of 0.4.0."""
    is_old = {f"headers__{CELERY_HEADER}": 1}
    _convert(_read_waiting(alias).filter(**is_old), _move_waiting)
    _convert(DeadLetter.objects.using(alias).filter(**is_old).annotate(envelope=KT("arguments__envelope")), _move_dead)


def move_early_tasks(alias: str, name: str) -> None:
    """Move the tasks that other apps sent before ``name`` was stored for the default queue."""
    in_default = Q(queue__name=get_settings().default_queue)
    has_name = Q(envelope__startswith=f'{{"queue":{json.dumps(name)},')
    tasks = _read_waiting(alias).filter(headers__has_key=CELERY_HEADER)
    _convert(tasks.filter(~Q(arguments__has_key="envelope") | (in_default ^ has_name)), _move_waiting)


def _read_waiting(alias: str) -> QuerySet[Any]:
    jobs = Job.objects.using(alias).alias(headers=F("payload__headers"), arguments=F("payload__arguments"))
    tasks: QuerySet[Any] = jobs.annotate(envelope=KT("arguments__envelope"))
    return tasks


def _convert(tasks: QuerySet[Any], move: Callable[[CallerGateway, dict[str, Any]], int]) -> None:
    gateway, left, cause = CallerGateway(tasks.db), 0, "They are running or locked."
    is_storage_down = False
    for batch in _read_batches(tasks):
        load_default_name()
        changes: dict[_Change, list[int]] = defaultdict(list)
        for job_id, queue, priority, tenant, envelope, stored in batch:
            try:
                if envelope or not is_storage_down:  # Don't wait for a timeout for each file.
                    text = envelope or decrypt_arguments(json.loads(read_payload(stored)), tenant)["envelope"]
                    changes[_plan(queue, priority, text)].append(job_id)
            except Exception as error:
                cause = f"{type(error).__name__}: {error}"
                is_storage_down |= not (envelope or isinstance(error, PgbrokerError))
        left += len(batch)
        for change, ids in changes.items():
            create_missing_queues(gateway, [change.target])
            with gateway.all_or_nothing(read_committed=True):
                left -= move(gateway, change._asdict() | {"ids": array_of_integers(ids)})
    if left:
        message = f"Could not check the queue of {counted(left, 'Celery task')}. Run `manage.py migrate` again. {cause}"
        telemetry.warning("celery.tasks_not_converted", message, database=tasks.db)


def _read_batches(tasks: QuerySet[Any]) -> Iterator[list[tuple[Any, ...]]]:
    """A row has the stored arguments only if its envelope is encrypted or in a file."""
    stored = Case(When(~Q(arguments__has_key="envelope"), then=Cast("arguments", TextField())))
    rows = tasks.order_by("pk").values_list("pk", "queue__name", "priority", "tenant__name", "envelope", stored)
    after = 0
    while batch := list(rows.filter(pk__gt=after)[:_BATCH]):
        yield batch
        after = batch[-1][0]


def _plan(queue: str, priority: int, envelope: str) -> _Change:
    """Keep a queue that the settings route to, and a priority that an operator or ``DEFAULT_PRIORITY`` has set."""
    settings = get_settings()
    sent = TaskMessage.from_arguments({"task_id": "", "body": "", "envelope": envelope})
    routed = {*settings.routes.values(), *(each.queue for each in settings.tenants.values())}
    target = find_job_queue(sent.queue)
    should_move = (
        queue in {settings.default_queue} | ({queue_name(sent.queue)} - routed)
        and (settings.queues is None or target in settings.queues)
        and settings.database_of(target) == settings.database_of(queue)
    )
    is_as_sent = priority == min(max(sent.priority, LOWEST_PRIORITY), HIGHEST_PRIORITY)
    new_priority = to_job_priority(sent.priority, is_sent=False) if is_as_sent else priority
    keeps_ageing = not sent.priority and priority == settings.default_priority != 0
    headers = {CELERY_HEADER: 2} | ({STRICT_HEADER: 0} if keeps_ageing else {})
    return _Change(queue, priority, target if should_move else queue, new_priority, json.dumps(headers))


def _move_waiting(gateway: CallerGateway, params: dict[str, Any]) -> int:
    ids = array_of_integers(job_id for (job_id,) in gateway.fetch("lock_misplaced_tasks", params))
    return len(gateway.fetch("move_misplaced_tasks", params | {"ids": ids}))


def _move_dead(gateway: CallerGateway, params: dict[str, Any]) -> int:
    return len(gateway.fetch("move_misplaced_dead_tasks", params))
