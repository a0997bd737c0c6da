"""The base class of the Redis and SQS senders, which use kombu's virtual transports. Each reply confirms a message."""

from abc import abstractmethod
from typing import Any

from django_pgbroker.domain.directives import Discard
from django_pgbroker.outbox.message import Message, find_queue
from django_pgbroker.outbox.senders.base import SequentialSender
from django_pgbroker.outbox.senders.kombu_client import prepare_message


class VirtualSender(SequentialSender):
    @abstractmethod
    def open_client(self) -> Any:
        """Return an open kombu connection."""

    @abstractmethod
    def is_too_large(self, error: Exception, envelope: dict[str, Any]) -> bool:
        """Return whether a message failed because of the broker's size limit."""

    def properties(self, message: Message) -> dict[str, str]:
        return {}

    def open(self) -> None:
        connection = self.open_client()
        self.cleanup.callback(connection.release)
        self.channel = connection.default_channel

    def send_one(self, message: Message) -> None:
        envelope = prepare_message(self.channel, self.destination, message, **self.properties(message))
        try:
            self.channel.basic_publish(envelope, "", find_queue(self.destination, message))
        except Exception as error:
            if self.is_too_large(error, envelope):
                raise Discard(f"The message exceeds the broker's size limit after base64 encoding. {error}") from None
            raise
