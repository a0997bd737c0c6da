"""Store the waiting tasks of another broker as jobs, and remove each one there once its job has committed."""

import json
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from importlib import import_module
from secrets import randbits
from typing import NamedTuple

from django_pgbroker.contrib.celery.brokers import TENANT_HEADER
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.moving.move import Move, connect, reporting_errors
from django_pgbroker.contrib.celery.moving.rabbitmq import RabbitSource
from django_pgbroker.contrib.celery.moving.routes import with_known_route
from django_pgbroker.contrib.celery.moving.source import Held, Source
from django_pgbroker.contrib.celery.publishing import check_content_type, prepare_task
from django_pgbroker.contrib.celery.queues import load_default_name
from django_pgbroker.domain.destinations import Destination
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.operations.databases import open_table_gateway
from django_pgbroker.operations.enqueue.pipeline import committing_with_receivers, run_pipeline
from django_pgbroker.store import move_receipts
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.move_receipts import NUMBER_BITS, Receipt

#: How long a receipt waits for an interrupted move to be repeated.
_RECEIPT_SECONDS = 366 * 86_400

#: How long a batch waits for the batch of another move.
_LOCK_MILLISECONDS = 60_000

#: What the brokers add to a message that they have got back.
_RETURN_HEADER = re.compile(r"redelivered|x-acquired-count|x-death|x-(first|last)-death-.+")


class _Task(NamedTuple):
    job: NewJob
    digest: str


def move_in(move: Move, broker: Destination, *, takes_unacked: bool) -> None:
    """Move the tasks that are waiting now. The broker's workers may keep running, and get the other tasks."""
    with reporting_errors(broker), connect(broker) as connection:
        source: Source
        if broker.kind == "redis":  # Its library may not be installed.
            source = import_module(f"{__package__}.redis").RedisSource(move, connection, takes_unacked=takes_unacked)
        else:
            source = RabbitSource(move, connection)
        try:
            for batch in source.take():
                _move_batch(move, source, batch)
                if move.stop.is_set():
                    break
        finally:
            source.restore()
        move.left += source.list_left()


def _move_batch(move: Move, source: Source, batch: Sequence[Held]) -> None:
    by_database: dict[str, dict[Held, _Task]] = defaultdict(dict)
    load_default_name()
    for held in batch:
        subject = "A message"
        try:
            message = with_known_route(held.read())
            subject = f"Task {message.task_name}[{message.task_id}]"
            task = _Task(prepare_moved_task(message), _identify(message))
        except Exception as error:
            move.refuse(held.queue, subject, f"{type(error).__name__}: {error}")
        else:
            by_database[task.job.using][held] = task
    for alias, tasks in by_database.items():
        gateway = open_table_gateway(alias)
        receipts = _store(gateway, source, tasks)
        removed = source.remove(list(receipts))
        move.advance(len(receipts))
        move_receipts.delete_receipts(gateway, [receipts[held] for held in removed])


def prepare_moved_task(message: TaskMessage) -> NewJob:
    check_content_type(message)
    properties = {name: value for name, value in message.properties.items() if name != "delivery_tag"}
    message = message._replace(properties=properties)
    job = prepare_task(message, tenant=message.headers.get(TENANT_HEADER))
    return job._replace(ignores_quotas=True)  # The task was accepted when it was sent.


def _identify(message: TaskMessage) -> str:
    """A task's ID isn't enough, because a retry keeps it."""
    headers = {name: value for name, value in message.headers.items() if not _RETURN_HEADER.fullmatch(name)}
    ids = [message.properties.get(name) for name in ("message_id", "delivery_tag")]
    body = message.body.encode() if isinstance(message.body, str) else message.body
    return move_receipts.make_digest(
        json.dumps([message.queue, ids, headers], sort_keys=True, default=str).encode(), body
    )


def _store(gateway: CallerGateway, source: Source, tasks: Mapping[Held, _Task]) -> dict[Held, Receipt]:
    """Commit the tasks that have no receipt yet. Equal messages are separate tasks, so each needs its own."""
    receipts: dict[Held, Receipt] = {}
    new: dict[Receipt, NewJob] = {}
    with gateway.all_or_nothing(_LOCK_MILLISECONDS), committing_with_receivers(gateway):
        gateway.fetch("lock_move_receipts")
        unused = move_receipts.find_receipts(gateway, {task.digest for task in tasks.values()})
        # Another move may have stored and removed a message since it was read, and then deleted its receipt.
        for held in source.list_still_held(list(tasks)):
            job, digest = tasks[held]
            if held.may_be_stored and (receipt := next((each for each in unused if each.digest == digest), None)):
                unused.remove(receipt)
            else:
                new[receipt := Receipt(digest, randbits(NUMBER_BITS))] = job
            receipts[held] = receipt
        move_receipts.add_receipts(gateway, new, _RECEIPT_SECONDS)
        run_pipeline(list(new.values()))
    return receipts
