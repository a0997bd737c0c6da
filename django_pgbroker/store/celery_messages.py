"""Store and read Celery's control commands, their replies, and events."""

from collections.abc import Collection, Sequence
from typing import Any, NamedTuple

import psycopg
from psycopg.pq import TransactionStatus

from django_pgbroker.store.arrays import array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway, run_directly
from django_pgbroker.store.statement import ON_PRIMARY, statement

#: How long a subscription lasts unless it is renewed, and how long a message waits for its subscriber.
EXPIRY_SECONDS = 60.0


class Subscription(NamedTuple):
    """A queue that receives an exchange's messages if their routing key matches the regular expression."""

    queue: str
    exchange: str
    pattern: str


class Broadcast(NamedTuple):
    """A message for whoever has subscribed to it."""

    exchange: str
    routing_key: str
    body: str


def add_subscriptions(gateway: Gateway, subscriber: str, subscriptions: Collection[Subscription]) -> None:
    """Store or renew at least one subscription."""
    queues, exchanges, patterns = map(array_of_texts, zip(*subscriptions, strict=True))
    params = {"subscriber": subscriber, "queues": queues, "exchanges": exchanges, "patterns": patterns}
    gateway.execute("add_celery_subscriptions", {**params, "seconds": EXPIRY_SECONDS})


def remove_subscription(gateway: Gateway, subscriber: str, queue: str) -> None:
    gateway.execute("remove_celery_subscription", {"subscriber": subscriber, "queue": queue})


def send_messages(gateway: Gateway, messages: Sequence[Broadcast]) -> int:
    """Send at least one message, and return the number of processes that will receive any."""
    exchanges, routing_keys, bodies = map(array_of_texts, zip(*messages, strict=True))
    params = {"exchanges": exchanges, "routing_keys": routing_keys, "bodies": bodies, "seconds": EXPIRY_SECONDS}
    return len(gateway.fetch("send_celery_messages", params))


def take_messages(gateway: Gateway, subscriber: str) -> list[tuple[str, str]]:
    """Return the queue and the body of each waiting message."""
    return [(queue, body) for queue, body in gateway.fetch("take_celery_messages", {"subscriber": subscriber})]


def find_control_privileges(gateway: CallerGateway) -> tuple[bool, bool]:
    """Return whether the caller's role may list workers, and whether it may send them messages."""
    [(may_list, may_send)] = gateway.fetch("find_control_privileges")
    return may_list, may_send


def may_have_monitors(connection: psycopg.Connection[Any]) -> bool:
    """Use a caller's connection. The query isn't logged, and an error leaves its transaction usable."""
    text = ON_PRIMARY + statement("may_have_celery_monitors").text
    is_in_transaction = connection.pgconn.transaction_status == TransactionStatus.INTRANS
    if is_in_transaction:
        run_directly(connection, "savepoint pgbroker_monitors")
    try:
        return run_directly(connection, text).get_value(0, 0) == b"t"
    finally:
        if is_in_transaction:
            if connection.pgconn.transaction_status == TransactionStatus.INERROR:
                run_directly(connection, "rollback to savepoint pgbroker_monitors")
            run_directly(connection, "release savepoint pgbroker_monitors")
