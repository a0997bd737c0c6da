"""Notify workers of new jobs."""

from collections.abc import Iterable

from django_pgbroker.store.arrays import array_of_texts
from django_pgbroker.store.gateway import Gateway


def notify_queues(gateway: Gateway, channel: str, queues: Iterable[str]) -> None:
    """Send a notification on ``channel`` for each queue, with the queue's name as the payload."""
    gateway.send("notify_queues", {"channel": channel, "queues": array_of_texts(queues)})
