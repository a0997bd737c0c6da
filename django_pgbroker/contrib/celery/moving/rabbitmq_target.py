"""Publish tasks to RabbitMQ.

RabbitMQ can't recognize a message that it already has, so each task is committed in an AMQP transaction together with
a receipt, which goes to a queue of its own. Such a transaction is atomic if the client fails, but not if the broker
does. Receipts are therefore transient: after a restart of RabbitMQ, a task is repeated instead of lost.
"""

import re
from collections.abc import Collection
from datetime import UTC, datetime
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from typing import Any

import amqp
from amqp.exceptions import ChannelError, PreconditionFailed
from amqp.serialization import dumps
from amqp.spec import Tx

from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.moving.move import Move
from django_pgbroker.contrib.celery.moving.queue_lengths import QueueLength, wait_for_room
from django_pgbroker.contrib.celery.moving.rabbitmq import DELAY_QUEUES, exclude_other_moves, inspect_queues
from django_pgbroker.contrib.celery.moving.routes import can_delay
from django_pgbroker.contrib.celery.moving.target import Outgoing, Target
from django_pgbroker.domain.destinations import Destination
from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import ActionRefused, DeliveryFailed
from django_pgbroker.outbox.message import Message
from django_pgbroker.outbox.senders.kombu_client import prepare_message

_MAX_AMQP_PRIORITY = 255
_TRANSIENT = 1

#: Where a message has expired before. RabbitMQ drops it if it would return to such a queue.
_DEATH_HEADER = re.compile(r"x-death|x-(first|last)-death-.+")

#: Starts a message that takes back an earlier receipt.
_VOID = "void "

#: Whatever the policies say, a receipt must not make RabbitMQ reject its transaction.
_RECEIPT_QUEUE = {"x-queue-type": "classic", "x-overflow": "drop-head"}


class RabbitTarget(Target):
    def __init__(self, move: Move, broker: Destination, connection: Any, receipts: str) -> None:
        super().__init__(broker, connection, receipts)
        self._move = move
        exclude_other_moves(move, connection)
        self._returned: list[object] = []
        self._channel = self._open_channel()
        self._channel.queue_declare(receipts, durable=True, auto_delete=False, arguments=_RECEIPT_QUEUE)
        #: By queue, why it can't get delayed tasks, or ``None`` if it can. kombu leaks a channel for each try.
        self._refusals: dict[str, str | None] = {}
        self._lengths: dict[str, QueueLength] = {}
        self._dropped: list[TaskMessage] = []

    def _open_channel(self) -> Any:
        channel = self.connection.channel()
        channel.events["basic_return"].add(lambda error, *_: self._returned.append(error))
        channel.tx_select()
        return channel

    def prepare(self, job_id: int, task: TaskMessage) -> Message:
        dumps("F", [task.headers])  # The error for a header that AMQP can't carry would otherwise end the move.
        properties = {**task.properties, "priority": min(max(task.priority, 0), _MAX_AMQP_PRIORITY)}
        headers = {name: value for name, value in task.headers.items() if not _DEATH_HEADER.fullmatch(name)}
        message = super().prepare(job_id, task._replace(headers=headers, properties=properties))
        limits = ["x-message-ttl", "x-expires"] + (
            [] if _may_reject(message) else ["x-max-length", "x-max-length-bytes"]
        )
        if found := [name for name in limits if message.payload["declaration"]["arguments"].get(name) is not None]:
            raise ActionRefused(
                f"Its queue has {found[0]}, so RabbitMQ could drop it. Let a worker of pgbroker:// run it, or remove "
                "that limit. A length limit is safe with the queue argument x-overflow='reject-publish'."
            )
        message.key = self._find_delay_key(task)
        return message

    def send(self, outgoing: Outgoing) -> None:
        message, queue = outgoing.message, outgoing.task.queue
        if message.key:  # The first queue for delayed tasks has an exchange of the same name.
            self._commit(outgoing, DELAY_QUEUES[0], message.key)
            return
        if queue not in self._lengths:
            # Declaring an existing queue fails if it has other arguments.
            if not inspect_queues(self.connection, [queue]):
                self._channel.queue_declare(queue, **message.payload["declaration"])
            self._lengths[queue] = QueueLength(self._move, self.connection.default_channel, queue)
        self._lengths[queue].require_room()
        self._commit(outgoing, "", queue)
        self._dropped += self._lengths[queue].find_dropped(outgoing.task)

    def _commit(self, outgoing: Outgoing, exchange: str, routing_key: str) -> None:
        prepared = prepare_message(self._channel, self.broker, outgoing.message)
        try:
            self._channel.basic_publish(prepared, exchange, routing_key, mandatory=True)
            if _may_reject(outgoing.message):  # The receipt would be stored even if the task is rejected.
                self._channel.tx_commit()
            self._commit_receipt(outgoing.receipt)
        except ChannelError as error:
            self._channel.close()
            self._channel = self._open_channel()
            self._commit_receipt(_VOID + outgoing.receipt)
            if not isinstance(error, PreconditionFailed):
                raise
            if error.method_sig == Tx.Commit:
                raise DeliveryFailed(
                    "RabbitMQ rejected a task. Check whether its queue is full or unavailable."
                ) from None
            raise Discard(f"RabbitMQ refused it: {error}") from None
        if self._returned:
            self._commit_receipt(_VOID + outgoing.receipt)
            raise DeliveryFailed("RabbitMQ could not route a task. Check whether its queue was deleted.")

    def _commit_receipt(self, text: str) -> None:
        self._channel.basic_publish(amqp.Message(text.encode(), delivery_mode=_TRANSIENT), "", self.receipts)
        self._channel.tx_commit()

    def list_receipts(self) -> set[str]:
        receipts: set[str] = set()
        with self.connection.channel() as channel:
            for message in iter(partial(channel.basic_get, self.receipts), None):
                if (text := bytes(message.body).decode()).startswith(_VOID):
                    receipts.discard(text.removeprefix(_VOID))
                else:
                    receipts.add(text)
        return receipts

    def forget(self, receipts: Collection[str]) -> None:
        self._channel.queue_purge(self.receipts)

    def wait_for_room(self, queues: Collection[str]) -> Collection[str]:
        return wait_for_room(self._move, {name: self._lengths[name] for name in queues})

    def take_dropped(self) -> list[TaskMessage]:
        dropped, self._dropped = self._dropped, []
        return dropped

    def finish(self) -> None:
        self._channel.queue_delete(self.receipts)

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
            if not inspect_queues(self.connection, DELAY_QUEUES[:1]):
                return "Start a worker on RabbitMQ, which sets up delayed delivery."
            with self.connection.channel() as channel:
                queue(channel).declare()
            delays.bind_queue_to_native_delayed_delivery_exchange(self.connection, queue)
        except ChannelError as error:
            return f"RabbitMQ refused to bind its queue for delayed delivery: {error}"
        return None


def _may_reject(message: Message) -> bool:
    return message.payload["declaration"]["arguments"].get("x-overflow") in ("reject-publish", "reject-publish-dlx")


def _has_quorum_queues(app: Any) -> bool:
    module = "celery.utils.quorum_queues"  # Since Celery 5.5.
    return bool(find_spec(module) and import_module(module).detect_quorum_queues(app, "amqp")[0])
