"""Write the messages of tasks that an operator enqueues or clones."""

from collections.abc import Mapping, Sequence
from typing import Any

from celery import uuid
from kombu import compression, serialization

from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.names import job_type_name
from django_pgbroker.contrib.celery.publishing import prepare_task
from django_pgbroker.contrib.celery.queues import load_default_name
from django_pgbroker.contrib.celery.reprs import mark_own_reprs
from django_pgbroker.domain.celery_clones import leave_canvas
from django_pgbroker.domain.errors import InvalidPayload

#: The attributes of a task that Celery passes to its router.
_ROUTE_OPTIONS = ("queue", "priority")


def write_call(job_type: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> tuple[dict[str, str], dict[str, Any]]:
    """Return the arguments of the job that ``delay()`` would create, and its options."""
    app = get_app()
    task = next(each for name, each in app.tasks.items() if job_type_name(name) == job_type)
    own = {name: value for name in _ROUTE_OPTIONS if (value := getattr(task, name, None)) is not None}
    route = app.amqp.router.route(own, task.name, args, kwargs, task)
    headers, properties, body, _ = app.amqp.create_task_message(
        uuid(), task.name, args, kwargs, time_limit=task.time_limit, soft_time_limit=task.soft_time_limit,
        ignore_result=task.ignore_result,
    )  # fmt: skip
    mark_own_reprs(headers, properties)
    properties["priority"] = route.get("priority") or 0
    content_type, encoding, data = serialization.dumps(body, task.serializer)
    queue = route.get("queue") or app.amqp.default_queue
    message = TaskMessage(queue.name, data, content_type, encoding, headers, properties)
    load_default_name()
    spec = prepare_task(message).spec
    return message.to_arguments(), {"queue": spec.queue, "priority": spec.priority, "timeout": spec.timeout_seconds}


def copy_body(stored: Mapping[str, Any]) -> str:
    """Return a body without its chain and chord. As in a worker, only a format in ``accept_content`` is decoded."""
    try:
        message = TaskMessage.from_arguments(stored)
        method = message.headers.get("compression")
        data = compression.decompress(message.body, method) if method else message.body
        accepted = serialization.prepare_accept_content(get_app().conf.accept_content)
        args, kwargs, embedded = serialization.loads(data, message.content_type, message.content_encoding, accepted)
        if (own := leave_canvas(embedded)) == embedded:
            return str(stored["body"])
        *_, data = serialization.dumps((args, kwargs, own), serialization.registry.type_to_name[message.content_type])
        return message._replace(body=compression.compress(data, method)[0] if method else data).to_arguments()["body"]
    except Exception as error:  # Each format has its own exceptions, and their text can quote the body.
        raise InvalidPayload("arguments.body", f"The task can't be decoded ({type(error).__name__}).") from None
