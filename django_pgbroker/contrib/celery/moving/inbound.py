"""Store the waiting tasks of another broker as jobs, and remove each one there once its job has committed."""

from collections import defaultdict
from collections.abc import Sequence
from importlib import import_module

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
from django_pgbroker.operations.enqueue.pipeline import run_pipeline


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
    by_database: dict[str, dict[Held, NewJob]] = defaultdict(dict)
    knows_queues = load_default_name()
    for held in batch:
        subject = "A message"
        try:
            message = with_known_route(held.read())
            subject = f"Task {message.task_name}[{message.task_id}]"
            job = _prepare(message, knows_queues)
        except Exception as error:
            move.refuse(held.queue, subject, f"{type(error).__name__}: {error}")
        else:
            by_database[job.using][held] = job
    for jobs in by_database.values():
        run_pipeline(list(jobs.values()))
        source.remove(list(jobs))
        move.advance(len(jobs))


def _prepare(message: TaskMessage, knows_queues: bool) -> NewJob:
    check_content_type(message)
    job = prepare_task(message, knows_queues=knows_queues, tenant=message.headers.get(TENANT_HEADER))
    return job._replace(ignores_quotas=True)  # The task was accepted when it was sent.
