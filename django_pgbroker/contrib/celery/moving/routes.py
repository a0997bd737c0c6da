"""Compare the exchange and the routing key that a message was sent with to the queues of the app."""

import re
from typing import Any

from kombu.transport.virtual.exchange import TopicExchange

from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.messages import TaskMessage


def read_route(message: TaskMessage) -> tuple[str, str]:
    route = message.properties.get("delivery_info") or {}
    return route.get("exchange") or "", route.get("routing_key") or ""


def find_bound_queues(exchange: str, routing_key: str) -> set[str]:
    """Return the names of the app's queues that receive such a message."""
    return {
        queue.name
        for queue in get_app().amqp.queues.values()
        for binding in (queue, *queue.bindings)
        if binding.exchange and binding.exchange.name == exchange and _matches(binding, routing_key)
    }


def can_delay(queue: Any) -> bool:
    """Celery's delayed delivery leaves out a queue with a direct exchange."""
    return bool(queue.exchange.type != "direct")


def _matches(binding: Any, routing_key: str) -> bool:
    if binding.exchange.type == "topic":
        return bool(re.match(TopicExchange(None).key_to_pattern(binding.routing_key), routing_key))
    return bool(binding.routing_key == routing_key)


def with_known_route(message: TaskMessage) -> TaskMessage:
    """A retry takes its task's route. If only the old broker knew that, send it straight to the task's queue."""
    exchange, routing_key = read_route(message)
    if exchange and find_bound_queues(exchange, routing_key):
        return message
    route = {"exchange": "", "routing_key": message.queue}
    return message._replace(properties={**message.properties, "delivery_info": route})
