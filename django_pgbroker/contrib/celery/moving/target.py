"""What a move needs from the broker that it writes to."""

from abc import ABC, abstractmethod
from collections.abc import Collection
from typing import Any, NamedTuple

from django_pgbroker.contrib.celery import brokers
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.domain.destinations import Destination
from django_pgbroker.outbox.message import Message


class Outgoing(NamedTuple):
    job_id: int
    receipt: str
    task: TaskMessage
    message: Message


class QueueBusy(Exception):
    """The task's queue can't safely take it until its workers have made room."""


class Target(ABC):
    """``receipts`` names the key or the queue that holds this project's receipts."""

    def __init__(self, broker: Destination, connection: Any, receipts: str) -> None:
        self.broker = broker
        self.connection = connection
        self.receipts = receipts

    def prepare(self, job_id: int, task: TaskMessage) -> Message:
        """Raise an exception if the broker can't take the task."""
        return Message(str(job_id), brokers.make_payload(task))

    @abstractmethod
    def send(self, outgoing: Outgoing) -> None:
        """Store a task with its receipt.

        Raises:
            Discard: The broker refuses this task, but may take others.
            QueueBusy: Send it again when ``wait_for_room()`` has returned its queue.
        """

    @abstractmethod
    def list_receipts(self) -> set[str]:
        """Return the receipts that other moves have left."""

    @abstractmethod
    def forget(self, receipts: Collection[str]) -> None:
        """Delete the receipts that were listed or sent since the last call."""

    def wait_for_room(self, queues: Collection[str]) -> Collection[str]:
        """Return the busy queues that can take a task again, or none if the move should end."""
        return queues

    def take_dropped(self) -> list[TaskMessage]:
        """Return the tasks that the broker has confirmed and then dropped."""
        return []

    def finish(self) -> None:  # noqa: B027
        """Clean up after a move that has left no receipt."""
