"""Read the tasks of RabbitMQ, which returns a message to its queue if it isn't acknowledged."""

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any

import amqp
from amqp.exceptions import MessageNacked, NotFound, ResourceLocked

from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.moving.move import BATCH_BYTES, Left, Move, MoveInProgress, in_batches
from django_pgbroker.contrib.celery.moving.routes import can_delay
from django_pgbroker.contrib.celery.moving.source import Held, Source, as_published
from django_pgbroker.domain.formatting import counted

#: With quorum queues, a task with an ETA passes through these queues. Its routing key then has a digit for each.
DELAY_QUEUES = [f"celery_delayed_{level}" for level in reversed(range(28))]

_NO_PROPERTIES = ("application_headers", "content_type", "content_encoding")

_SETTLE_SECONDS = 10

#: A delayed task is in no queue while it passes to the next.
_TRANSIT_SECONDS = 0.25

_LOCK_QUEUE = "pgbroker-move"
_LOCK_SECONDS = 10

#: How often a quorum queue has got a message back. It drops the message at its delivery limit.
_COUNT_HEADER = "x-delivery-count"

#: Marks the copy that replaces a returned message.
_COPY_HEADER = "x-pgbroker-returned"


def exclude_other_moves(move: Move, connection: Any) -> None:
    """Hold a lock until the connection closes. No count includes the messages that another move holds."""
    deadline = time.monotonic() + _LOCK_SECONDS
    with connection.channel() as channel:
        while True:
            with suppress(ResourceLocked):
                channel.queue_declare(_LOCK_QUEUE, exclusive=True, arguments={"x-queue-type": "classic"})
                return
            if time.monotonic() >= deadline or move.stop.wait(0.1):
                break
    raise MoveInProgress(
        "Any tasks, because another move is using RabbitMQ. Run this command again when it has finished. If it has "
        f"lost its connection, close the connection that owns the queue {_LOCK_QUEUE!r}."
    )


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
        exclude_other_moves(move, connection)
        self._channel = connection.channel()
        self._channel.auto_decode = False
        self._other_delayed = 0
        #: By delivery tag, the queue and the message of the current batch, unless it has been removed.
        self._held: dict[int, tuple[str, Any]] = {}
        #: The queues that had messages, but no worker, at the start.
        self._unserved: list[str] = []

    def take(self) -> Iterator[Sequence[Held]]:
        found = inspect_queues(self.connection, [*DELAY_QUEUES, *sorted(self.queues)])
        self.move.total = sum(each.message_count for each in found.values())
        self._unserved = [name for name, each in found.items() if each.message_count and not each.consumer_count]
        for name in found:  # Delayed tasks only pass to later queues, so count each when its turn comes.
            count = self._channel.queue_declare(name, passive=True).message_count
            for batch in in_batches(islice(iter(partial(self._get, name), None), count), _weigh):
                yield [held for message in batch if (held := self._hold(name, message))]
                self._renew()
        self._count_delayed([name for name in found if name in DELAY_QUEUES])

    def _get(self, queue: str) -> Any:
        # At its delivery limit, a delayed task isn't dropped, but passes to the next queue.
        if (message := self._channel.basic_get(queue)) and queue not in DELAY_QUEUES:
            self._held[message.delivery_tag] = queue, message
        return message

    def _count_delayed(self, names: list[str]) -> None:
        """Other queues' tasks are still held, so any that are waiting haven't been read."""
        for seconds in (0, _TRANSIT_SECONDS) if names else ():
            time.sleep(seconds)
            if count := sum(each.message_count for each in inspect_queues(self.connection, names).values()):
                self.move.left.append(Left(f"{counted(count, 'delayed task')}. Run this command again."))
                return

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
        # A delayed task is no longer marked as redelivered in its next queue.
        may_be_stored = message.delivery_info["redelivered"] or {_COPY_HEADER, "x-death"} & {*(message.headers or ())}
        return Held(message.delivery_tag, queue, partial(_read, queue, message), bool(may_be_stored))

    def list_still_held(self, batch: Sequence[Held]) -> Sequence[Held]:
        self._check_channel()
        return batch

    def remove(self, stored: Sequence[Held]) -> Sequence[Held]:
        for each in stored:
            self._held.pop(each.tag, None)
            self._channel.basic_ack(each.tag)
        self._check_channel()
        return stored

    def _check_channel(self) -> None:
        """The reply shows that the channel is open, and has handled the earlier acknowledgements."""
        self._channel.basic_qos(0, 0, False)

    def _renew(self) -> None:
        """Replace the rest of the batch with copies if a return would count towards a delivery limit."""
        held, self._held = self._held, {}
        if not held:
            return
        self._check_channel()  # kombu would reconnect, after RabbitMQ has taken the originals back.
        queues = inspect_queues(self.connection, list({queue for queue, _ in held.values()}))
        for tag, (queue, message) in held.items():
            headers = message.headers or {}
            if _COUNT_HEADER in headers or queues[queue].consumer_count:  # A quorum queue counts this move.
                headers = {name: value for name, value in headers.items() if name != _COUNT_HEADER}
                properties = {**message.properties, "application_headers": {**headers, _COPY_HEADER: True}}
                with suppress(MessageNacked):
                    self.connection.default_channel.basic_publish_confirm(
                        amqp.Message(message.body, **properties), "", queue
                    )
                    self._channel.basic_ack(tag)

    def restore(self) -> None:
        self._renew()
        self._channel.close()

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


def _weigh(message: Any) -> int:
    """A message with a delivery count ends its batch, so that repeated failures don't return the same messages."""
    return BATCH_BYTES if (message.headers or {}).get(_COUNT_HEADER) else len(message.body)


def _read(queue: str, message: Any) -> TaskMessage:
    given = message.properties
    route = {name: message.delivery_info[name] for name in ("exchange", "routing_key")}
    properties = {name: value for name, value in given.items() if name not in _NO_PROPERTIES} | {"delivery_info": route}
    body = message.body.encode() if isinstance(message.body, str) else bytes(message.body)
    content = given.get("content_type"), given.get("content_encoding")
    headers = {
        name: value for name, value in (message.headers or {}).items() if name not in (_COUNT_HEADER, _COPY_HEADER)
    }
    return as_published(TaskMessage(queue, body, *content, headers, properties))
