"""Keep some queues on another broker, with ``PGBROKER["CELERY_BROKERS"]``, and support the Celery workers there."""

import time
from collections.abc import Mapping
from typing import Any

from kombu import Queue, pools
from kombu.exceptions import OperationalError
from kombu.transport.base import to_rabbitmq_queue_arguments
from kombu.utils import json
from kombu.utils.imports import symbol_by_name

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import get_app, is_pgbroker_url
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.uncommitted import remember_until_commit
from django_pgbroker.domain.destinations import DIRECT, Destination
from django_pgbroker.domain.names import DEFAULT_TENANT, find_route
from django_pgbroker.outbox.publishing import store_message
from django_pgbroker.runtime.sent_messages import SentMessage, is_recording, record
from django_pgbroker.tenancy import active_scope

#: With ``CELERY_RECORD``, the time when a message was sent, and the tenant that its record belongs to.
SENT_HEADER, TENANT_HEADER = "pgbroker_sent", "pgbroker_tenant"

_FORWARDED_COMMANDS = ("revoke", "revoke_by_stamped_headers")

#: The kombu drivers whose workers receive control commands.
_CONTROLLED_DRIVERS = ("amqp", "redis")


def find_broker(queue: str) -> Destination | None:
    """Return the direct broker or the outbox destination of a Celery queue, or ``None`` if its tasks are jobs."""
    return _resolve(find_route(queue, get_settings().celery_brokers))


def _resolve(target: Destination | str | None) -> Destination | None:
    return get_settings().outbox.get(target) if isinstance(target, str) else target


def add_origin(message: TaskMessage) -> TaskMessage:
    """Add the headers for the recorder. No tenant is active on the other broker's workers, so a task passes its on."""
    if not get_settings().celery_record:
        return message
    scope, parent = active_scope.get(), get_app().current_worker_task
    tenant = scope.only or (parent and parent.request.get(TENANT_HEADER)) or scope.default or DEFAULT_TENANT
    return message._replace(headers={**message.headers, SENT_HEADER: time.time(), TENANT_HEADER: tenant})


def send_directly(broker: Destination, message: TaskMessage) -> None:
    if is_recording():
        record(SentMessage(broker.name, make_payload(message)))
        return
    properties = _copy_properties(message)
    if "expiration" in properties:  # kombu has converted it to milliseconds, and would do so again.
        properties["expiration"] = int(properties["expiration"]) / 1000
    _send(
        broker,
        message.body,
        routing_key=message.queue,
        declare=[_find_queue(message.queue)],
        content_type=message.content_type,
        content_encoding=message.content_encoding,
        headers=message.headers,
        **properties,
    )


def store_in_outbox(destination: Destination, message: TaskMessage) -> None:
    remember_until_commit(message.task_id, store_message(destination, make_payload(message)).using)


def make_payload(message: TaskMessage) -> dict[str, Any]:
    """Return a task in the form that the senders of the outbox publish."""
    queue = _find_queue(message.queue)
    options = ("expires", "message_ttl", "max_length", "max_length_bytes", "max_priority")
    arguments = to_rabbitmq_queue_arguments(
        queue.queue_arguments or {}, **{name: getattr(queue, name) for name in options}
    )
    parts = {
        "body": message.body,
        "content_type": message.content_type,
        "content_encoding": message.content_encoding,
        "headers": message.headers,
        "properties": _copy_properties(message),
    }
    return {
        "task": message.task_name,
        "queue": message.queue,
        "declaration": {"durable": queue.durable, "auto_delete": queue.auto_delete, "arguments": arguments},
        "message": json.dumps(parts),  # As text, because jsonb would refuse NUL.
    }


def _copy_properties(message: TaskMessage) -> dict[str, Any]:
    return {name: value for name, value in message.properties.items() if name != "delivery_info"}


def _find_queue(name: str) -> Any:
    """Return a queue as Celery's workers declare it."""
    try:
        return get_app().amqp.queues[name]
    except KeyError:
        return Queue(name)


def _connect(broker: Destination) -> Any:
    return get_app().connection_for_write(broker.url, transport_options=dict(broker.options))


def _send(broker: Destination, body: Any, **options: Any) -> None:
    conf, connection = get_app().conf, _connect(broker)
    try:
        with pools.producers[connection].acquire(block=True) as producer:
            producer.publish(
                body, retry=conf.task_publish_retry, retry_policy=dict(conf.task_publish_retry_policy), **options
            )
    except (OperationalError, *connection.connection_errors, *connection.channel_errors) as error:
        # The text and the frames of the original can contain credentials.
        detail = broker.redact(f"{type(error).__name__}: {error}")
        raise OperationalError(f"Could not publish to the broker for {broker.name!r}. {detail}") from None


def forward_command(command: Mapping[str, Any]) -> None:
    """Pass a revocation on to the Celery workers of every other broker. Their replies aren't collected."""
    if command["method"] not in _FORWARDED_COMMANDS or is_recording():
        return
    mailbox = get_app().control.mailbox
    body = {name: value for name, value in command.items() if name not in ("ticket", "reply_to")}
    errors = []
    for broker in _list_controlled_brokers():
        try:
            _send(broker, body, exchange=mailbox.exchange, declare=[mailbox.exchange], serializer=mailbox.serializer)
        except OperationalError as error:
            errors.append(error)
    if errors:
        raise errors[0]


def _list_controlled_brokers() -> list[Destination]:
    brokers = [_resolve(target) for target in get_settings().celery_brokers.values()]
    if isinstance(url := get_app().conf.broker_read_url, str) and not is_pgbroker_url(url):
        brokers.insert(0, Destination("broker_read_url", DIRECT, url))
    by_url = {each.url: each for each in brokers if each and each.kind in (DIRECT, "rabbitmq", "redis")}
    return [each for each in by_url.values() if _connect(each).transport.driver_type in _CONTROLLED_DRIVERS]


def prepare_celery_worker(worker: Any) -> None:
    """Keep the events, mingle and control replies of a Celery worker on the other broker that it reads from."""

    class Consumer(symbol_by_name(worker.consumer_cls)):  # type: ignore[misc]
        def connection_for_write(self, url: str | None = None, heartbeat: float | None = None) -> Any:
            return self.connection_for_read(heartbeat)

    worker.consumer_cls = Consumer
    worker.app.control.mailbox.producer_pool = None  # The mailbox then uses the connection that it is given.
