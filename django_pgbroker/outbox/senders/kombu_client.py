"""The connections and the message format that RabbitMQ, Redis and SQS share."""

from functools import cache
from threading import Lock
from typing import Any
from urllib.parse import urlencode

from kombu import Connection
from kombu.utils import json

from django_pgbroker.domain.destinations import Destination
from django_pgbroker.outbox.message import Message, check_celery_task, encode_body, is_complete_task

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
