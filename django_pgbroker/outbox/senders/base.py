"""The base classes of the senders that deliver outbox messages, and the two that send nothing."""

import json
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from time import monotonic

from django_pgbroker.domain.destinations import Destination
from django_pgbroker.outbox.message import Message, encode_body
from django_pgbroker.runtime.sent_messages import SentMessage, record

#: A message with its error, or with ``None`` if the destination confirmed it.
type Outcome = tuple[Message, Exception | None]


class Sender(ABC):
    """A connection to a destination, used by one thread at a time."""

    def __init__(self, destination: Destination) -> None:
        self.destination = destination
        self.cleanup = ExitStack()

    @abstractmethod
    def open(self) -> None:
        """Create the connection, and add the code that closes it to ``cleanup``."""

    @abstractmethod
    def send(self, messages: Sequence[Message]) -> Iterator[Outcome]:
        """Yield outcomes. Messages without one fail if this raises, and are postponed if it returns."""

    def is_usable(self) -> bool:
        """Return whether an idle sender can be reused. Most clients reconnect by themselves."""
        return True

    def close(self) -> None:
        self.cleanup.close()


class SequentialSender(Sender):
    """Send one request for each message. Start no more once the batch has taken the destination's timeout."""

    @abstractmethod
    def send_one(self, message: Message) -> None:
        """Return when the message is confirmed, or raise."""

    def send(self, messages: Sequence[Message]) -> Iterator[Outcome]:
        deadline = monotonic() + self.destination.timeout
        for message in messages:
            try:
                self.send_one(message)
            except Exception as error:
                yield message, error
            else:
                yield message, None
            if monotonic() >= deadline:
                return


class RecordingSender(SequentialSender):
    """Stands in for every destination while tests run."""

    def open(self) -> None:
        pass

    def send_one(self, message: Message) -> None:
        payload = json.loads(encode_body(message.payload))
        record(SentMessage(self.destination.name, payload, message.key, message.message_id))


class DummySender(Sender):
    """Confirm messages without sending them, for development."""

    def open(self) -> None:
        pass

    def send(self, messages: Sequence[Message]) -> Iterator[Outcome]:
        return ((message, None) for message in messages)
