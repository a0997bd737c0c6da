"""The kombu transport for ``pgbroker://``. Tasks become jobs. Control commands and events go through the relay."""

import re
import threading
from collections.abc import Callable
from functools import cached_property, partial
from queue import Empty, SimpleQueue
from typing import Any, ClassVar, NoReturn

from amqp.protocol import queue_declare_ok_t
from celery import current_app, current_task
from kombu.common import Broadcast
from kombu.serialization import dumps
from kombu.transport import virtual
from kombu.utils import json

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import SCHEME, find_app, get_app
from django_pgbroker.contrib.celery.brokers import forward_command
from django_pgbroker.contrib.celery.connections import ConnectFailed, check_connection
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.publishing import publish
from django_pgbroker.contrib.celery.reprs import DEFAULTS_PROPERTY, mark_own_reprs
from django_pgbroker.contrib.celery.setting_names import spell
from django_pgbroker.domain.version import __version__
from django_pgbroker.lazy import lazy_function
from django_pgbroker.store import celery_messages

_run_command = lazy_function("django_pgbroker.contrib.celery.control.run_command")
_purge = lazy_function("django_pgbroker.contrib.celery.control.purge")
_count_waiting = lazy_function("django_pgbroker.contrib.celery.control.count_waiting")
_may_have_monitor = lazy_function("django_pgbroker.contrib.celery.monitors.may_have_monitor")
_wait_for_senders = lazy_function("django_pgbroker.contrib.celery.monitors.wait_for_senders")
_get_relay = lazy_function("django_pgbroker.contrib.celery.relay.get_relay")

_ONLY_WORKERS = (
    "Only workers can read tasks from pgbroker://. Run `celery worker` or `manage.py pgbroker_worker`. To move tasks "
    "to another broker, run `manage.py pgbroker_move_tasks pgbroker:// URL`."
)

_WILDCARDS = {"*": "[^.]+", "#": ".*"}


class _Replies(threading.local):
    """The replies to a control command. The thread that sends it collects them, but on another connection."""

    def __init__(self) -> None:
        self.received: SimpleQueue[str] = SimpleQueue()
        #: The queue on which Celery's workers reply, if any has received the command.
        self.queue: str | None = None
        #: The tasks to add to the first reply, because they wait in the database instead of in a worker.
        self.waiting_tasks: Any = None

    def reset(self) -> None:
        if self.queue:
            _get_relay().unsubscribe(self.queue)
        self.received, self.queue, self.waiting_tasks = SimpleQueue(), None, None


_replies = _Replies()


def _is_reply(name: str) -> bool:
    """Return whether a queue or an exchange is for the replies to control commands."""
    return "reply." in name and name.endswith(".pidbox")


def _event_exchange() -> str:
    """A monitor need not have the project's app."""
    return str((find_app() or current_app).conf.event_exchange)


def _to_pattern(binding_key: str) -> str:
    return "^" + r"\.".join(_WILDCARDS.get(word) or re.escape(word) for word in binding_key.split(".")) + "$"


class Channel(virtual.Channel):  # type: ignore[misc]
    """Exchanges and bindings exist only in this process, and come from Celery's settings."""

    do_restore = False

    def __init__(self, connection: Any, **options: Any) -> None:
        super().__init__(connection, **options)
        self._queues_by_tag: dict[str, str] = {}

    @property
    def client(self) -> NoReturn:
        raise AttributeError(
            "pgbroker:// has no Redis client. For a queue's length, use channel.queue_declare(name, passive=True)"
            ".message_count. For anything else, connect to Redis yourself."
        )

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        message["properties"]["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        if "task" in message["headers"]:
            for queue in self._find_queues(exchange, routing_key) if exchange else [routing_key]:
                publish(_read_task(queue, message))
        elif _is_reply(exchange) or exchange == _event_exchange():
            if not get_settings().inline and (Transport.worker or _is_reply(exchange) or _may_have_monitor()):
                posted = celery_messages.Broadcast(exchange, routing_key, self._serialize(message))
                (Transport.worker or _get_relay()).post(posted)
        elif exchange.endswith(".pidbox"):
            self._send_command(exchange, self._serialize(message))
        else:
            raise NotImplementedError(
                "pgbroker:// only carries Celery tasks, with task_protocol=2. It doesn't support rpc:// results or "
                "other messages. Send those through their own connection, or through the outbox."
            )

    def _find_queues(self, exchange: str, routing_key: str) -> list[str]:
        for queue in list(get_app().amqp.queues.values()):
            queue(self).declare()
        names = sorted(self._lookup(exchange, routing_key))
        if any(map(_is_broadcast, names)):
            raise NotImplementedError("pgbroker:// has no broadcast queues. Route the task to an ordinary queue.")
        if not names:
            raise LookupError(
                f"No queue is bound to the exchange {exchange!r} with the routing key {routing_key!r}. Add one to "
                f"Celery's {spell(get_app().conf, 'task_queues')}."
            )
        return names

    def _send_command(self, exchange: str, text: str) -> None:
        """Answer for ``pgbroker_worker`` from the database, and pass the command on to Celery's workers."""
        command = self._deserialize(text).decode()
        answer = _run_command(command)
        if "ticket" in command:
            _replies.reset()
            _replies.waiting_tasks = answer.waiting_tasks
            for reply in answer.replies:
                _replies.received.put(self._serialize_reply(reply, command["ticket"]))
        if answer.has_celery_workers:
            if reply_to := command.get("reply_to"):
                self._subscribe_to_replies(**reply_to)
            _get_relay().send(celery_messages.Broadcast(exchange, "", text))
        forward_command(command)

    def _subscribe_to_replies(self, exchange: str, routing_key: str) -> None:
        received, _replies.queue = _replies.received, routing_key
        subscription = celery_messages.Subscription(routing_key, exchange, _to_pattern(routing_key))
        _get_relay().subscribe(subscription, lambda _, text: received.put(text))

    def _serialize(self, message: dict[str, Any]) -> str:
        body, encoding = self.encode_body(message["body"], "base64")
        properties = {**message["properties"], "body_encoding": encoding, "delivery_tag": ""}
        return str(json.dumps({**message, "body": body, "properties": properties}))

    def _serialize_reply(self, reply: object, ticket: str) -> str:
        content_type, encoding, body = dumps(reply, get_app().conf.task_serializer)  # The caller accepts it.
        return self._serialize(self.prepare_message(body, 0, content_type, encoding, {"ticket": ticket}))

    def _deserialize(self, text: str) -> Any:
        return self.Message(json.loads(text), channel=self)

    def _receive(self, callback: Callable[[Any], object], text: str) -> Any:
        callback(message := self._deserialize(text))
        return message

    def _receive_reply(self, callback: Callable[[Any], object], text: str) -> None:
        if tasks := _replies.waiting_tasks:
            message = self._deserialize(text)
            [(node, own)] = message.decode().items()
            if isinstance(own, type(tasks)):
                _replies.waiting_tasks = None
                merged = own + tasks if isinstance(own, list) else tasks | own
                text = self._serialize_reply({node: merged}, message.headers["ticket"])
        self._receive(callback, text)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], object], consumer_tag: str, **_: Any
    ) -> None:
        transport, worker = self.connection, Transport.worker
        bindings = self.state.queue_bindings(queue)
        if _is_reply(queue):
            transport.receive_reply = partial(self._receive_reply, callback)
        elif worker and queue == worker.control_queue:
            worker.consume_commands(partial(self._receive, callback))
        elif keys := [each.routing_key for each in bindings if each.exchange == _event_exchange()]:
            subscription = celery_messages.Subscription(queue, _event_exchange(), "|".join(map(_to_pattern, keys)))
            receive = partial(self._receive, callback)
            _get_relay().subscribe(subscription, lambda _, text: transport.events.put(partial(receive, text)))
            _wait_for_senders()
        elif not (worker and worker.owns(transport)):
            raise NotImplementedError(_ONLY_WORKERS)
        elif not _is_broadcast(queue):
            worker.consume(queue, self, callback)
        self._queues_by_tag[consumer_tag] = queue
        super().basic_consume(queue, no_ack, callback, consumer_tag)

    def basic_cancel(self, consumer_tag: str) -> None:
        if queue := self._queues_by_tag.pop(consumer_tag, None):
            transport, worker = self.connection, Transport.worker
            if _is_reply(queue):
                transport.receive_reply = None
            elif any(each.exchange == _event_exchange() for each in self.state.queue_bindings(queue)):
                _get_relay().unsubscribe(queue)
            elif worker:
                worker.cancel(queue)
        super().basic_cancel(consumer_tag)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        if worker := Transport.worker:
            worker.settle(delivery_tag, is_rejected=False)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        if worker := Transport.worker:
            worker.settle(delivery_tag, is_rejected=True, requeue=requeue)

    def _get(self, queue: str, timeout: float | None = None) -> None:
        raise NotImplementedError(_ONLY_WORKERS)

    def _purge(self, queue: str) -> int:
        return int(_purge(queue))

    def after_reply_message_received(self, queue: str) -> None:
        _replies.reset()

    def queue_declare(self, queue: str | None = None, *args: Any, **kwargs: Any) -> "_DeclaredQueue":
        return _DeclaredQueue(queue)


def _is_broadcast(name: str) -> bool:
    return any(isinstance(queue, Broadcast) and queue.name == name for queue in get_app().amqp.queues.values())


class _DeclaredQueue:
    """Like ``queue_declare_ok_t``. Every publisher declares queues, so the tasks are only counted on request."""

    consumer_count = 0

    def __init__(self, queue: str | None) -> None:
        self.queue = queue

    @cached_property
    def message_count(self) -> int:
        """A worker reads this for its control queue, which must not cost its main process a connection."""
        return 0 if str(self.queue).endswith(".pidbox") else int(_count_waiting(self.queue))

    def __getitem__(self, index: int) -> Any:
        return getattr(self, queue_declare_ok_t._fields[index])


class Transport(virtual.Transport):  # type: ignore[misc]
    Channel = Channel
    driver_type = driver_name = SCHEME
    connection_errors = (*virtual.Transport.connection_errors, ConnectFailed)
    default_connection_params: ClassVar[dict[str, Any]] = {}  # kombu would warn that the URL has no host.
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )

    #: The ``JobConsumer``, in the main process of Celery's worker.
    worker: ClassVar[Any] = None

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.receive_reply: Callable[[str], None] | None = None
        self.events: SimpleQueue[Callable[[], None]] = SimpleQueue()

    def establish_connection(self) -> Any:
        """Workers and tasks wait for the database themselves, and the queues of other brokers don't need it."""
        settings = get_settings()
        if not (self.worker or current_task or settings.inline or settings.celery_brokers):
            check_connection()
        return super().establish_connection()

    def driver_version(self) -> str:
        return __version__

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        try:
            if self.receive_reply:  # If no worker of Celery's can reply, there is no need to wait for the timeout.
                self.receive_reply(_replies.received.get(block=bool(_replies.queue), timeout=timeout))
            elif not (self.worker and self.worker.owns(self)):
                self.events.get(timeout=timeout)()
            elif not self.worker.poll(timeout):
                raise TimeoutError
        except Empty:
            raise TimeoutError from None


def _read_task(queue: str, message: dict[str, Any]) -> TaskMessage:
    properties = {
        name: value
        for name, value in message["properties"].items()
        if name in ("delivery_info", DEFAULTS_PROPERTY) or isinstance(value, str | int | None) or _is_json(value)
    }
    mark_own_reprs(message["headers"], properties)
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
