"""Read the tasks of RabbitMQ, which returns a message to its queue if it isn't acknowledged."""

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any

from amqp.exceptions import NotFound

from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.moving.move import Left, Move, in_batches
from django_pgbroker.contrib.celery.moving.routes import can_delay
from django_pgbroker.contrib.celery.moving.source import Held, Source, as_published
from django_pgbroker.domain.formatting import counted

#: With quorum queues, a task with an ETA passes through these queues. Its routing key then has a digit for each.
DELAY_QUEUES = [f"celery_delayed_{level}" for level in reversed(range(28))]

_NO_PROPERTIES = ("application_headers", "content_type", "content_encoding")

_SETTLE_SECONDS = 10


def inspect_queues(connection: Any, names: Sequence[str]) -> dict[str, Any]:
    """Return the numbers of messages and consumers of the queues that exist."""
    found = {}
    with connection.channel() as channel:
        for name in names:
            with suppress(NotFound):  # py-amqp opens the channel again.
                found[name] = channel.queue_declare(name, passive=True)
    return found


class RabbitSource(Source):
    def __init__(self, move: Move, connection: Any) -> None:
        super().__init__(move, connection)
        connection.connection.sock.settimeout(connection.transport_options.get("read_timeout") or 30)
        self._channel = connection.channel()
        self._channel.auto_decode = False
        self._other_delayed = 0
        #: The queues that had messages, but no worker, at the start.
        self._unserved: list[str] = []

    def take(self) -> Iterator[Sequence[Held]]:
        found = inspect_queues(self.connection, [*DELAY_QUEUES, *sorted(self.queues)])
        self.move.total = sum(each.message_count for each in found.values())
        self._unserved = [name for name, each in found.items() if each.message_count and not each.consumer_count]
        for name, each in found.items():
            messages = islice(iter(partial(self._channel.basic_get, name), None), each.message_count)
            for batch in in_batches(messages, lambda message: len(message.body)):
                yield [held for message in batch if (held := self._hold(name, message))]

    def _hold(self, queue: str, message: Any) -> Held | None:
        if queue in DELAY_QUEUES:
            key = message.delivery_info["routing_key"].split(".", len(DELAY_QUEUES))[-1]
            queues = filter(can_delay, get_app().amqp.queues.values())
            receivers = {each.name for each in queues if each.routing_key == key} or {key}
            match sorted(receivers & self.queues):
                case []:
                    self._other_delayed += 1
                    return None
                case [only]:
                    queue = only
                case several:
                    reason = f"The queues {', '.join(map(repr, several))} share its routing key. Pass one to --queues."
                    self.move.refuse(queue, "A delayed task", reason)
                    return None
        return Held(message.delivery_tag, queue, partial(_read, queue, message))

    def remove(self, stored: Sequence[Held]) -> None:
        for each in stored:
            self._channel.basic_ack(each.tag)

    def restore(self) -> None:
        self._channel.close()  # The reply also shows that the acknowledgements have arrived.

    def _wait_until_forgotten(self) -> None:
        """A quorum queue counts this move as a consumer until it has applied the last acknowledgement."""
        deadline = time.monotonic() + _SETTLE_SECONDS
        while any(each.consumer_count for each in inspect_queues(self.connection, self._unserved).values()):
            if time.monotonic() >= deadline:
                return
            time.sleep(0.05)

    def list_left(self) -> Iterator[Left]:
        self._wait_until_forgotten()
        found = inspect_queues(self.connection, sorted(self.queues))
        for name, each in found.items():
            if (count := each.message_count - self.move.refused[name]) > 0:
                yield Left(
                    f"{counted(count, 'waiting task')} in queue {name!r}. Run this command again when nothing sends "
                    "tasks there."
                )
            if each.consumer_count:
                yield Left(
                    f"The tasks that {counted(each.consumer_count, 'worker')} may hold from queue {name!r}: running, "
                    "prefetched or with an ETA. Stop the workers of RabbitMQ, and run this command again."
                )
        for name in sorted(self.move.queues - found.keys()):
            yield Left(f"RabbitMQ has no queue {name!r}. Check the name and the virtual host.")
        if self._other_delayed:
            yield Left(
                f"{counted(self._other_delayed, 'delayed task')} for other queues.", is_unfinished=not self.move.queues
            )
        yield Left(
            f"Any queues other than {', '.join(map(repr, sorted(self.queues)))}. Look for them with `rabbitmqctl "
            "list_queues`, and pass them to --queues.",
            is_unfinished=False,
        )


def _read(queue: str, message: Any) -> TaskMessage:
    given = message.properties
    route = {name: message.delivery_info[name] for name in ("exchange", "routing_key")}
    properties = {name: value for name, value in given.items() if name not in _NO_PROPERTIES} | {"delivery_info": route}
    body = message.body.encode() if isinstance(message.body, str) else bytes(message.body)
    content = given.get("content_type"), given.get("content_encoding")
    return as_published(TaskMessage(queue, body, *content, message.headers or {}, properties))
