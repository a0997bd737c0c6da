"""Publish tasks with the senders of the outbox, on the connection that the app's settings describe."""

import re
from datetime import UTC, datetime
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from amqp.exceptions import ChannelError
from amqp.serialization import dumps

from django_pgbroker.contrib.celery import brokers
from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.moving.move import connect
from django_pgbroker.contrib.celery.moving.rabbitmq import DELAY_QUEUES, inspect_queues
from django_pgbroker.contrib.celery.moving.routes import can_delay
from django_pgbroker.domain.errors import ActionRefused
from django_pgbroker.outbox.message import Message
from django_pgbroker.outbox.senders.base import Sender
from django_pgbroker.outbox.senders.rabbitmq import RabbitSender
from django_pgbroker.outbox.senders.redis import RedisSender

_MAX_AMQP_PRIORITY = 255

#: Where a message has expired before. RabbitMQ drops it if it would return to such a queue.
_DEATH_HEADER = re.compile(r"x-death|x-(first|last)-death-.+")


class Target(Sender):
    def open_client(self) -> Any:
        self.client = connect(self.destination)
        return self.client

    def prepare(self, job_id: int, task: TaskMessage) -> Message:
        """Raise an exception if the broker can't take the task."""
        return Message(str(job_id), brokers.make_payload(task))


class RedisTarget(Target, RedisSender):
    pass


class RabbitTarget(Target, RabbitSender):
    def open(self) -> None:
        super().open()
        #: By queue, why it can't get delayed tasks, or ``None`` if it can. kombu leaks a channel for each try.
        self._refusals: dict[str, str | None] = {}

    def prepare(self, job_id: int, task: TaskMessage) -> Message:
        dumps("F", [task.headers])  # The error for a header that AMQP can't carry would otherwise end the move.
        properties = {**task.properties, "priority": min(max(task.priority, 0), _MAX_AMQP_PRIORITY)}
        headers = {name: value for name, value in task.headers.items() if not _DEATH_HEADER.fullmatch(name)}
        message = super().prepare(job_id, task._replace(headers=headers, properties=properties))
        message.key = self._find_delay_key(task)
        return message

    def _find_delay_key(self, task: TaskMessage) -> str | None:
        """Delay a task in RabbitMQ if Celery would. A worker of a quorum queue would hold it in place of due tasks."""
        app, queue = get_app(), get_app().amqp.queues.get(task.queue)
        seconds = int((task.eta - datetime.now(UTC)).total_seconds()) if task.eta else 0
        if seconds < 1 or queue is None or not can_delay(queue) or not _has_quorum_queues(app):
            return None
        delays = import_module("kombu.transport.native_delayed_delivery")
        if queue.name not in self._refusals:
            self._refusals[queue.name] = self._bind(queue, delays)
        if refusal := self._refusals[queue.name]:
            raise ActionRefused(f"It has an ETA. {refusal}")
        return str(delays.calculate_routing_key(min(seconds, 2 ** len(DELAY_QUEUES) - 1), queue.routing_key))

    def _bind(self, queue: Any, delays: Any) -> str | None:
        """RabbitMQ only confirms the first step, and would drop a task that has no route when it is due."""
        try:
            if not inspect_queues(self.client, DELAY_QUEUES[:1]):
                return "Start a worker on RabbitMQ, which sets up delayed delivery."
            with self.client.channel() as channel:
                queue(channel).declare()
            delays.bind_queue_to_native_delayed_delivery_exchange(self.client, queue)
        except ChannelError as error:
            return f"RabbitMQ refused to bind its queue for delayed delivery: {error}"
        return None

    def _find_route(self, message: Message) -> tuple[str, str]:
        """The first queue for delayed tasks has an exchange of the same name."""
        return (DELAY_QUEUES[0], message.key) if message.key else super()._find_route(message)


def _has_quorum_queues(app: Any) -> bool:
    module = "celery.utils.quorum_queues"  # Since Celery 5.5.
    return bool(find_spec(module) and import_module(module).detect_quorum_queues(app, "amqp")[0])
