"""Produce a batch to Kafka, then wait for its delivery reports."""

from collections.abc import Iterator, Sequence
from functools import partial

from confluent_kafka import KafkaError, KafkaException, Producer

from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import DeliveryFailed
from django_pgbroker.outbox.message import Message, encode_body
from django_pgbroker.outbox.senders.base import Outcome, Sender


class KafkaSender(Sender):
    def open(self) -> None:
        self._has_failed = False
        self._client_errors: list[KafkaError] = []
        self._producer = Producer(
            {
                "bootstrap.servers": self.destination.address.netloc,
                "acks": "all",
                "enable.idempotence": True,
                "message.timeout.ms": int(self.destination.timeout * 1000),
                # Choose the same partition for a key as the Java client.
                "partitioner": "murmur2_random",
                # Report connection errors with the failed message instead of on stderr.
                "log_level": 0,
                "error_cb": self._client_errors.append,
                **self.destination.options,
            }
        )
        self.cleanup.callback(self._producer.poll, 0)
        self.cleanup.callback(self._producer.purge, blocking=False)

    def is_usable(self) -> bool:
        """An idempotent producer doesn't recover from some errors."""
        return not self._has_failed

    def send(self, messages: Sequence[Message]) -> Iterator[Outcome]:
        self._client_errors.clear()
        outcomes: list[Outcome] = []

        def report(message: Message, error: KafkaError | None, _: object) -> None:
            self._has_failed |= error is not None
            outcomes.append((message, None if error is None else self._describe(error.str())))

        for message in messages:
            try:
                self._producer.produce(
                    self.destination.topic,
                    encode_body(message.payload),
                    key=message.key,
                    headers={"message-id": message.message_id, "content-type": "application/json"},
                    on_delivery=partial(report, message),
                )
            except KafkaException as error:
                cause: KafkaError = error.args[0]
                if cause.code() != KafkaError.MSG_SIZE_TOO_LARGE:
                    raise
                yield message, Discard("The message is too large. Raise 'message.max.bytes' in 'options'.")
            except (TypeError, BufferError) as error:
                yield message, error
        unconfirmed = self._producer.flush(self.destination.timeout)
        yield from outcomes
        if unconfirmed:
            raise self._describe("Timed out")

    def _describe(self, problem: str) -> DeliveryFailed:
        cause = f"\n{self._client_errors[0].str()}" if self._client_errors else ""
        return DeliveryFailed(f"Kafka did not confirm the message: {problem}.{cause}")
