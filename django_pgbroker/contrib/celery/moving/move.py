"""The state of one move, and the connection to its other broker."""

import socket
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from threading import Event
from typing import Any, NamedTuple

from django.db import Error

from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.domain.destinations import Destination
from django_pgbroker.domain.errors import DeliveryFailed, InvalidOption, PgbrokerError
from django_pgbroker.domain.formatting import counted

#: The most tasks that are in both brokers at any time.
BATCH = 100

#: A batch also ends once its messages have this size.
BATCH_BYTES = 8 * 1024 * 1024

_TIMEOUT_SECONDS = 30
_KINDS = {"redis": "redis", "amqp": "rabbitmq"}
_MAX_NAMED = 20


class Left(NamedTuple):
    """Something that is still in the source, with the next step. Without ``is_unfinished``, the move is complete."""

    text: str
    is_unfinished: bool = True


class MoveInProgress(PgbrokerError):
    """Another move is using the broker."""


@dataclass
class Move:
    """Counts what has moved, and collects what hasn't.

    Attributes:
        queues: Celery's names of the queues to move, or nothing for all of the project's queues.
        stop: Ends the move after the current batch.
    """

    queues: frozenset[str]
    stop: Event
    on_progress: Callable[["Move"], None]
    total: int = 0
    moved: int = 0
    left: list[Left] = field(default_factory=list)
    refused: Counter[str] = field(default_factory=Counter)

    def advance(self, moved: int) -> None:
        self.moved += moved
        self.on_progress(self)

    def refuse(self, queue: str, subject: str, reason: object) -> None:
        """Leave a message that can't be moved."""
        if self.refused.total() < _MAX_NAMED:
            self.left.append(Left(f"{subject} in queue {queue!r} can't be moved. {reason}"))
        self.refused[queue] += 1

    def list_left(self) -> list[Left]:
        if (unnamed := self.refused.total() - _MAX_NAMED) > 0:
            return [*self.left, Left(f"{counted(unnamed, 'more message')} can't be moved.")]
        return self.left


def in_batches[T](items: Iterable[T], size_of: Callable[[T], int]) -> Iterator[list[T]]:
    """Read no item before the previous batch has been handled."""
    batch: list[T] = []
    size = 0
    for item in items:
        batch.append(item)
        size += size_of(item)
        if len(batch) == BATCH or size >= BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def read_broker(url: str) -> Destination:
    """Raise ``InvalidOption`` unless the URL is one of Redis or RabbitMQ. The error doesn't show its password."""
    try:
        kind = "://" in url and _KINDS.get(get_app().connection_for_write(url).transport.driver_type)
    except (KeyError, ValueError, TypeError):
        kind = None
    except (ImportError, AttributeError):  # kombu's Redis transport raises either without its library.
        raise InvalidOption("The library for this broker is missing. For Redis, install 'celery[redis]'.") from None
    if not kind:
        raise InvalidOption("Expected the URL of Redis or RabbitMQ, such as redis://localhost:6379/0 or amqp://host.")
    return Destination("broker", kind, url, celery=True, timeout=_TIMEOUT_SECONDS)


@contextmanager
def connect(broker: Destination) -> Iterator[Any]:
    """Connect with the app's settings for TLS, logins and transport options, as its workers would."""
    options: dict[str, Any]
    if broker.kind == "redis":
        options = {"socket_timeout": broker.timeout, "socket_connect_timeout": broker.timeout}
    else:
        options = {"confirm_publish": False}  # A channel can't have both confirmations and transactions.
        # py-amqp's own limit is a second. RabbitMQ stops reading for longer if a client is too fast.
        if option := getattr(socket, "TCP_USER_TIMEOUT", None):
            own = get_app().conf.broker_transport_options.get("socket_settings") or {}
            options["socket_settings"] = {option: int(broker.timeout * 1000), **own}
    connection = get_app().connection_for_write(broker.url, transport_options=options)
    try:
        connection.ensure_connection(max_retries=0, reraise_as_library_errors=False)
        if broker.kind == "rabbitmq":
            connection.connection.sock.settimeout(connection.transport_options.get("read_timeout") or broker.timeout)
        yield connection
        connection.release()
    except BaseException:
        connection.collect()  # release() would wait for a broker that may not respond.
        raise


@contextmanager
def reporting_errors(broker: Destination) -> Iterator[None]:
    """Replace a client library's error, whose text and frames can contain credentials."""
    try:
        yield
    except (Error, PgbrokerError):
        raise
    except Exception as error:
        detail = broker.redact(f"{type(error).__name__}: {error}")
        raise DeliveryFailed(f"Could not use {broker.product}. {detail}") from None
