"""Publish a whole batch to RabbitMQ, then wait for its publisher confirms."""

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import count
from time import monotonic
from typing import Any

from amqp.exceptions import ChannelError, NotFound, PreconditionFailed

from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import DeliveryFailed
from django_pgbroker.outbox.message import Message, find_queue, is_complete_task
from django_pgbroker.outbox.senders.base import Outcome, Sender
from django_pgbroker.outbox.senders.kombu_client import open_connection, prepare_message

_UNROUTABLE = "RabbitMQ could not route the message to a queue. Check the queue and the exchange's bindings."
_REJECTED = "RabbitMQ rejected the message. Check whether the queue is full or unavailable."
_UNCONFIRMED = "RabbitMQ did not confirm the message in time. Check it for memory and disk alarms."

_PLAIN_QUEUE = {"durable": True, "auto_delete": False}

_TOO_LARGE = re.compile(r"message size \d+ is larger than \D*(\d+)")


class RabbitSender(Sender):
    def open_client(self) -> Any:
        """Return an open kombu connection."""
        options = {name: value for name, value in self.destination.options.items() if name != "ssl"}
        return open_connection(self.destination, options, self._tls_options())

    def open(self) -> None:
        destination = self.destination
        self._connection = self.open_client().connection
        # Unlike close(), collect() doesn't wait for a reply, which a blocked broker never sends.
        self.cleanup.callback(self._connection.collect)
        self._connection.sock.settimeout(destination.timeout)
        # Otherwise py-amqp polls the socket before every message.
        self._connection.client_properties["capabilities"] = {}
        self._channel = self._connection.channel()
        self._declared: set[str] = set()
        # Celery's queues can have arguments, which only the messages know.
        if destination.queue and not destination.celery:
            self._ensure_queue(self._channel, destination.queue, _PLAIN_QUEUE)
        self._tags = count(1)
        self._unconfirmed: dict[int, Message] = {}
        self._returned: set[str] = set()
        self._outcomes: list[Outcome] = []
        self._channel.events["basic_ack"].add(partial(self._on_confirm, None))
        self._channel.events["basic_nack"].add(partial(self._on_confirm, _REJECTED))
        self._channel.events["basic_return"].add(self._on_return)
        self._channel.confirm_select()

    def _tls_options(self) -> dict[str, Any] | None:
        """Return the TLS options for py-amqp, which checks the host name if, and only if, it is given one."""
        if (tls := self.destination.tls) is None:
            return None
        if "version" in tls:
            tls["ssl_version"] = tls.pop("version")
        if tls.pop("check_hostname"):
            tls.setdefault("server_hostname", self.destination.address.hostname)
        else:
            tls.pop("server_hostname", None)
        return tls

    def _ensure_queue(self, channel: Any, queue: str, declaration: Mapping[str, Any]) -> None:
        """Declare the queue if it is missing. Redeclaring fails if it has arguments, as a quorum queue does."""
        try:
            channel.queue_declare(queue, passive=True)
        except NotFound:
            channel.queue_declare(queue, **declaration)
        self._declared.add(queue)

    def _find_route(self, message: Message) -> tuple[str, str]:
        """Return the exchange and the routing key of a message, after declaring its queue."""
        destination = self.destination
        if not (queue := find_queue(destination, message)):
            return destination.exchange, destination.routing_key
        if queue not in self._declared:
            is_complete = is_complete_task(destination, message.payload)
            # A missing queue closes the channel, which would lose the pending confirms.
            channel = self._connection.channel()
            self._ensure_queue(channel, queue, message.payload["declaration"] if is_complete else _PLAIN_QUEUE)
            channel.close()
        return "", queue

    def is_usable(self) -> bool:
        try:
            self._connection.drain_events(timeout=0)
        except TimeoutError:
            # After a return, a new connection recreates the queue if it was deleted.
            return not self._returned
        except Exception:
            return False
        return False

    def send(self, messages: Sequence[Message]) -> Iterator[Outcome]:
        """Publish the batch. An oversized message closes the channel, so other unconfirmed ones are published again."""
        sizes: dict[Message, int] = {}
        try:
            yield from self._publish(messages, sizes)
        except PreconditionFailed as error:
            limit = _TOO_LARGE.search(str(error))
            unconfirmed = list(self._unconfirmed.values())
            if not limit or not (oversized := [each for each in unconfirmed if sizes[each] > int(limit[1])]):
                raise
            for message in oversized:
                yield message, Discard(f"The message exceeds RabbitMQ's max_message_size of {limit[1]} bytes.")
            yield from self._outcomes
            self.close()
            self.open()
            yield from self.send([each for each in unconfirmed if each not in oversized])

    def _publish(self, messages: Sequence[Message], sizes: dict[Message, int]) -> Iterator[Outcome]:
        destination = self.destination
        for message in messages:
            try:
                prepared = prepare_message(self._channel, destination, message)
            except Exception as error:
                yield message, error
                continue
            try:
                exchange, routing_key = self._find_route(message)
            except ChannelError as error:
                yield message, error
                continue
            sizes[message] = len(prepared.body)
            self._unconfirmed[next(self._tags)] = message
            self._channel.basic_publish(prepared, exchange, routing_key, mandatory=True)
        deadline = monotonic() + destination.timeout
        while self._unconfirmed or self._outcomes:
            if self._outcomes:
                yield self._outcomes.pop()
                continue
            try:
                self._connection.drain_events(timeout=max(deadline - monotonic(), 0.001))
            except TimeoutError:
                raise DeliveryFailed(_UNCONFIRMED) from None

    def _on_return(self, _error: Exception, _exchange: str, _routing_key: str, returned: Any) -> None:
        """Record an unroutable message. RabbitMQ returns it, and then confirms it."""
        self._returned.add(returned.properties["message_id"])

    def _on_confirm(self, problem: str | None, last: int, multiple: bool) -> None:
        for tag in [tag for tag in self._unconfirmed if tag <= last] if multiple else [last]:
            message = self._unconfirmed.pop(tag)
            reason = _UNROUTABLE if message.message_id in self._returned else problem
            self._outcomes.append((message, DeliveryFailed(reason) if reason else None))
