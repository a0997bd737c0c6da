"""What a move needs from the broker that it reads."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from celery.utils.functional import maybe_list

from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.brokers import find_broker
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.moving.move import Left, Move


class Held(NamedTuple):
    """A message that the broker keeps, but gives to no worker. ``read()`` raises if it isn't a task."""

    tag: Any
    queue: str
    read: Callable[[], TaskMessage]
    #: False if the broker knows that no earlier move has read it.
    may_be_stored: bool = True


class Source(ABC):
    def __init__(self, move: Move, connection: Any) -> None:
        self.move = move
        self.connection = connection
        #: The queues that were asked for, or else those that the project names and doesn't keep on another broker.
        self.queues = set(move.queues) or {name for name in _list_declared_queues() if not find_broker(name)}

    @abstractmethod
    def take(self) -> Iterator[Sequence[Held]]:
        """Set the move's total, and yield batches of as many messages as are waiting now."""

    @abstractmethod
    def list_still_held(self, batch: Sequence[Held]) -> Sequence[Held]:
        """Leave out the messages that have been removed or returned since they were taken."""

    @abstractmethod
    def remove(self, stored: Sequence[Held]) -> Sequence[Held]:
        """Delete messages for good, and return those that were still held."""

    @abstractmethod
    def restore(self) -> None:
        """Return the other messages to their places."""

    @abstractmethod
    def list_left(self) -> Iterator[Left]:
        """Count the source again."""


def _list_declared_queues() -> set[str]:
    app = get_app()
    routes: list[Any] = []
    for table in maybe_list(app.conf.task_routes) or ():
        with suppress(TypeError, ValueError):  # A router can be a function.
            routes += dict(table).values()
    queues = [route.get("queue") if isinstance(route, Mapping) else route for route in routes]
    queues += [getattr(task, "queue", None) for task in app.tasks.values()]
    queues += [entry.get("options", {}).get("queue") for entry in app.conf.beat_schedule.values()]
    names = {getattr(queue, "name", queue) for queue in (*queues, *app.amqp.queues, app.conf.task_default_queue)}
    return {name for name in names if name and isinstance(name, str)}


def as_published(message: TaskMessage) -> TaskMessage:
    """Return a message whose body is bytes as its sender would have published it to ``pgbroker://``."""
    if not (message.headers.get("task") and message.headers.get("id")):
        raise ValueError("It isn't a task of Celery's protocol 2.")
    is_json = (message.content_type, message.content_encoding) == ("application/json", "utf-8")
    if is_json and isinstance(message.body, bytes) and not message.headers.get("compression"):
        with suppress(UnicodeDecodeError):
            return message._replace(body=message.body.decode())
    return message
