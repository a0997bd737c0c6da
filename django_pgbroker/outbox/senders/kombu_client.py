"""Send through kombu: the connections and the message format that RabbitMQ, Redis and SQS share."""

from abc import abstractmethod
from functools import cache
from threading import Lock
from typing import Any
from urllib.parse import urlencode

from kombu import Connection
from kombu.utils import json

from django_pgbroker.domain.destinations import Destination
from django_pgbroker.domain.directives import Discard
from django_pgbroker.outbox.message import Message, check_celery_task, encode_body, find_queue, is_complete_task
from django_pgbroker.outbox.senders.base import SequentialSender

_PERSISTENT = 2

#: celery replaces its own module while it is imported, so a second thread could get the unfinished one.
_importing = Lock()


def open_connection(
    destination: Destination, options: dict[str, Any], tls: dict[str, Any] | None = None, transport: type | None = None
) -> Any:
    """Connect without retries. kombu would let any TLS parameter in the URL replace all of ``tls``."""
    query = {name: value for name, value in destination.query.items() if not name.startswith("ssl")}
    connection = Connection(
        f"{destination.url.partition('?')[0]}?{urlencode(query)}",
        connect_timeout=destination.timeout,
        ssl=tls or False,
        transport=transport,
        transport_options=options,
    )
    return connection.ensure_connection(max_retries=0, reraise_as_library_errors=False)


def prepare_message(channel: Any, destination: Destination, message: Message, **properties: str) -> Any:
    """Return the argument for ``channel.basic_publish()``."""
    if is_complete_task(destination, message.payload):
        parts = json.loads(message.payload["message"])
        if isinstance(parts["body"], str):
            parts["body"] = parts["body"].encode()
        parts["properties"] = properties | parts["properties"] | {"message_id": message.message_id}
        return channel.prepare_message(priority=parts["properties"].pop("priority", None), **parts)
    body, headers = message.payload, {} if message.key is None else {"message-key": message.key}
    if destination.celery:
        check_celery_task(body)
        task = _celery_protocol().as_task_v2(message.message_id, body["task"], body.get("args"), body.get("kwargs"))
        body, headers, properties = task.body, headers | task.headers, properties | task.properties
    return channel.prepare_message(
        encode_body(body),
        content_type="application/json",
        content_encoding="utf-8",
        headers=headers,
        properties={"message_id": message.message_id, "delivery_mode": _PERSISTENT, **properties},
    )


@cache
def _celery_protocol() -> Any:
    """Use an app that only builds messages, and doesn't replace the project's current app."""
    with _importing:
        from celery import Celery  # noqa: PLC0415

        return Celery(set_as_current=False, fixups=[]).amqp


class VirtualSender(SequentialSender):
    """The base class for kombu's virtual transports, Redis and SQS. Each reply confirms a message."""

    @abstractmethod
    def open_client(self) -> Any:
        """Return an open kombu connection."""

    @abstractmethod
    def is_too_large(self, error: Exception, envelope: dict[str, Any]) -> bool:
        """Return whether a message failed because of the broker's size limit."""

    def properties(self, message: Message) -> dict[str, str]:
        return {}

    def open(self) -> None:
        connection = self.open_client()
        self.cleanup.callback(connection.release)
        self.channel = connection.default_channel

    def send_one(self, message: Message) -> None:
        envelope = prepare_message(self.channel, self.destination, message, **self.properties(message))
        try:
            self.channel.basic_publish(envelope, "", find_queue(self.destination, message))
        except Exception as error:
            if self.is_too_large(error, envelope):
                raise Discard(f"The message exceeds the broker's size limit after base64 encoding. {error}") from None
            raise
