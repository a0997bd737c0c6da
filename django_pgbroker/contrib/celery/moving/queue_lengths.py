"""Keep a queue of RabbitMQ from dropping tasks.

A policy can limit a queue's length, and AMQP doesn't show policies. RabbitMQ then confirms every message, and drops the
oldest. Without consumers, the queue's length reveals that. The dropped task is returned, and the length is stored as
the queue's limit, so that the next move doesn't push out another.

With consumers, a drop looks like a delivery, so a task is only sent while no message is waiting. A length that the
queue has held before wouldn't be safe, because its limit can be in bytes, and other publishers need room too.
"""

import time
from collections.abc import Callable, Mapping
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.moving.move import BATCH, BATCH_BYTES, Left, Move
from django_pgbroker.contrib.celery.moving.target import QueueBusy
from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.formatting import counted
from django_pgbroker.operations.databases import open_table_gateway
from django_pgbroker.store.move_receipts import Receipt, add_receipts, find_receipts, make_digest

_LIMIT_SECONDS = 86_400

#: How long a task waits for room within its batch, whose jobs are locked.
_BATCH_WAIT_SECONDS = 0.05

#: How long a move waits when only busy queues remain.
_FINAL_WAIT_SECONDS = 10


class QueueLength:
    def __init__(self, move: Move, channel: Any, queue: str) -> None:
        self._move = move
        self._channel = channel
        self._queue = queue
        self._gateway = open_table_gateway(get_settings().database)
        self._digest = make_digest(b"limit", queue.encode())
        self._limit = min((each.number for each in find_receipts(self._gateway, [self._digest])), default=None)
        self._status: Any = None
        #: Later tasks don't overtake a task that has found no room.
        self._is_busy = False
        #: The number of tasks that this move has in the queue, and the first of them.
        self._sent = 0
        self._oldest: list[TaskMessage] = []

    def _inspect(self) -> Any:
        return self._channel.queue_declare(self._queue, passive=True)

    def check_room(self) -> bool:
        self._status = self._inspect()
        self._is_busy = bool(self._status.consumer_count and self._status.message_count)
        return not self._is_busy

    def require_room(self) -> None:
        """Call this before each task."""
        if self._is_busy or not _poll(self._move, self.check_room, _BATCH_WAIT_SECONDS):
            raise QueueBusy
        if self._limit is not None and self._status.message_count >= self._limit:
            raise Discard(
                f"RabbitMQ has dropped a message when its queue had {self._limit:,}, so that is its limit for a day. "
                "Let its workers make room, and run this command again."
            )

    def find_dropped(self, task: TaskMessage) -> list[TaskMessage]:
        """Call this after each confirmed task."""
        before = self._status
        if before.consumer_count or (after := self._inspect()).consumer_count:
            self._sent, self._oldest = 0, []
            return []
        if len(self._oldest) == self._sent < BATCH and sum(len(each.body) for each in self._oldest) < BATCH_BYTES:
            self._oldest.append(task)
        self._sent += 1
        if (missing := before.message_count + 1 - after.message_count) <= 0:
            return []
        own = max(self._sent - after.message_count, 0)
        dropped, self._oldest, self._sent = self._oldest[:own], self._oldest[own:], self._sent - own
        self._limit = after.message_count
        # An empty queue has no task to lose.
        add_receipts(self._gateway, [Receipt(self._digest, max(self._limit, 1))], _LIMIT_SECONDS)
        self._move.left.append(
            Left(
                f"RabbitMQ dropped {counted(missing, 'message')} from queue {self._queue!r}, of which this command "
                f"has kept {len(dropped)}. Look for a length limit or a TTL with `rabbitmqctl list_policies`."
            )
        )
        return dropped


def wait_for_room(move: Move, lengths: Mapping[str, QueueLength]) -> list[str]:
    """Return the queues that have room, as soon as there are any."""
    return _poll(move, lambda: [name for name, each in lengths.items() if each.check_room()], _FINAL_WAIT_SECONDS)


def _poll[T](move: Move, check: Callable[[], T], seconds: float) -> T:
    """Return the first true result, or the last. The pauses grow, so that a fast worker isn't kept waiting."""
    started = time.monotonic()
    while not (result := check()):
        if (waited := time.monotonic() - started) >= seconds or move.stop.wait(min(waited / 4, 0.05)):
            break
    return result
