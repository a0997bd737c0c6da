"""The kombu transport for ``pgbroker://``. It publishes tasks and answers control commands, but consumes nothing."""

import threading
from collections import deque
from functools import cached_property
from typing import Any, ClassVar

from amqp.protocol import queue_declare_ok_t
from kombu.common import Broadcast
from kombu.serialization import dumps
from kombu.transport import virtual
from kombu.utils import json

from django_pgbroker.contrib.celery.app import NO_CONSUMERS, SCHEME, get_app
from django_pgbroker.contrib.celery.brokers import forward_command
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.publishing import publish
from django_pgbroker.domain.version import __version__
from django_pgbroker.lazy import lazy_function

_run_command = lazy_function("django_pgbroker.contrib.celery.control.run_command")
_purge = lazy_function("django_pgbroker.contrib.celery.control.purge")
_count_waiting = lazy_function("django_pgbroker.contrib.celery.control.count_waiting")


class _Replies(threading.local):
    """The replies to control commands. The thread that sends a command collects them, but on another connection."""

    def __init__(self) -> None:
        self.waiting: deque[dict[str, Any]] = deque()


_replies = _Replies()


class Channel(virtual.Channel):  # type: ignore[misc]
    """Exchanges and bindings exist only in this process, and come from Celery's settings."""

    do_restore = False

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        message["properties"]["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        if "task" in message["headers"]:
            for queue in self._find_queues(exchange, routing_key) if exchange else [routing_key]:
                publish(_read_task(queue, message))
        elif exchange.endswith(".pidbox"):
            self._answer(message)
        elif exchange != get_app().conf.event_exchange:  # As on any broker, an event without a monitor is dropped.
            raise NotImplementedError(
                "pgbroker:// only carries Celery tasks, with task_protocol=2. It doesn't support rpc:// results or "
                "other messages. Send those through their own connection, or through the outbox."
            )

    def _find_queues(self, exchange: str, routing_key: str) -> list[str]:
        declared = get_app().amqp.queues
        for queue in list(declared.values()):
            queue(self).declare()
        names = sorted(self._lookup(exchange, routing_key))
        if any(isinstance(queue, Broadcast) and queue.name in names for queue in declared.values()):
            raise NotImplementedError("pgbroker:// has no broadcast queues. Route the task to an ordinary queue.")
        if not names:
            raise LookupError(
                f"No queue is bound to the exchange {exchange!r} with the routing key {routing_key!r}. Add one to "
                "Celery's task_queues."
            )
        return names

    def _answer(self, message: dict[str, Any]) -> None:
        command = self.Message(self._deliverable(message), channel=self).decode()
        replies = _run_command(command)
        forward_command(command)
        _replies.waiting.clear()
        for reply in replies if "ticket" in command else ():
            headers = {"ticket": command["ticket"]}
            content_type, encoding, body = dumps(reply, get_app().conf.task_serializer)  # The caller accepts it.
            _replies.waiting.append(self._deliverable(self.prepare_message(body, 0, content_type, encoding, headers)))

    def _deliverable(self, message: dict[str, Any]) -> dict[str, Any]:
        message["properties"]["delivery_tag"] = self._next_delivery_tag()
        return message

    def basic_consume(self, queue: str, *args: Any, **kwargs: Any) -> None:
        if not (".reply." in queue and queue.endswith(".pidbox")):
            raise NotImplementedError(NO_CONSUMERS)
        super().basic_consume(queue, *args, **kwargs)

    def _get(self, queue: str, timeout: float | None = None) -> None:
        raise NotImplementedError(NO_CONSUMERS)

    def _purge(self, queue: str) -> int:
        return int(_purge(queue))

    def after_reply_message_received(self, queue: str) -> None:
        _replies.waiting.clear()

    def queue_declare(self, queue: str | None = None, *args: Any, **kwargs: Any) -> "_DeclaredQueue":
        return _DeclaredQueue(queue)


class _DeclaredQueue:
    """Like ``queue_declare_ok_t``. Every publisher declares queues, so the tasks are only counted on request."""

    consumer_count = 0

    def __init__(self, queue: str | None) -> None:
        self.queue = queue

    @cached_property
    def message_count(self) -> int:
        return int(_count_waiting(self.queue))

    def __getitem__(self, index: int) -> Any:
        return getattr(self, queue_declare_ok_t._fields[index])


class Transport(virtual.Transport):  # type: ignore[misc]
    Channel = Channel
    driver_type = driver_name = SCHEME
    default_connection_params: ClassVar[dict[str, Any]] = {}  # kombu would warn that the URL has no host.

    def driver_version(self) -> str:
        return __version__

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        """Deliver a reply. They are all there by now, so there is no need to wait for the timeout."""
        if not (_replies.waiting and self._callbacks):
            raise TimeoutError
        [deliver] = self._callbacks.values()
        deliver(_replies.waiting.popleft())


def _read_task(queue: str, message: dict[str, Any]) -> TaskMessage:
    properties = {
        name: value
        for name, value in message["properties"].items()
        if name == "delivery_info" or isinstance(value, str | int | None) or _is_json(value)
    }
    return TaskMessage(
        queue, message["body"], message["content-type"], message["content-encoding"], message["headers"], properties
    )


def _is_json(value: object) -> bool:
    """Celery passes unknown options of ``apply_async()`` on as properties. RabbitMQ drops them, whatever they are."""
    try:
        json.dumps(value)
    except (TypeError, ValueError):
        return False
    return True
