"""Produce a batch to Kafka, then wait for its delivery reports."""

from collections.abc import Iterator, Sequence
from functools import partial
from time import monotonic

from confluent_kafka import KafkaError, KafkaException, Producer

from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import DeliveryFailed
from django_pgbroker.outbox.message import Message, encode_body
from django_pgbroker.outbox.senders.base import Outcome, Sender

_PERMANENT = ("MSG_SIZE_TOO_LARGE", "RECORD_LIST_TOO_LARGE", "INVALID_RECORD", "_INVALID_DIFFERENT_RECORD")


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
        """Return ``False`` after a failure, because an idempotent producer doesn't recover from some errors."""
        return not self._has_failed

    def send(self, messages: Sequence[Message]) -> Iterator[Outcome]:
        """Send the batch, then each rejected message alone.

        Kafka rejects a whole batch because of one record, or because of its total size.
        """
        deadline = monotonic() + self.destination.timeout
        refused = []
        for message, error in self._produce(messages):
            if isinstance(error, Discard) and len(messages) > 1:
                refused.append(message)
            else:
                yield message, error
        for message in refused:
            yield from self._produce([message])
            if monotonic() >= deadline:
                return

    def _produce(self, messages: Sequence[Message]) -> Iterator[Outcome]:
        self._client_errors.clear()
        outcomes: list[Outcome] = []

        def report(message: Message, error: KafkaError | None, _: object) -> None:
            self._has_failed |= error is not None
            if error is None:
                outcomes.append((message, None))
            elif error.name() in _PERMANENT:
                outcomes.append((message, Discard(f"Kafka refused the message: {error.str()}.")))
            else:
                outcomes.append((message, self._describe(error.str())))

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
            except (Discard, BufferError) as error:
                yield message, error
        unconfirmed = self._producer.flush(self.destination.timeout)
        yield from outcomes
        if unconfirmed:
            raise self._describe("Timed out")

    def _describe(self, problem: str) -> DeliveryFailed:
        cause = f"\n{self._client_errors[0].str()}" if self._client_errors else ""
        return DeliveryFailed(f"Kafka did not confirm the message: {problem}.{cause}")
