"""Translate a task's priority. Redis runs 0 first, and RabbitMQ last."""

from functools import cache
from typing import Any

from celery.app.amqp import Queues

from django_pgbroker import telemetry
from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.setting_names import find_unread, spell
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.options import HIGHEST_PRIORITY, LOWEST_PRIORITY

UNKNOWN_ORDER = "Tasks have priorities, and pgbroker:// runs the highest number first, unlike Redis."


def advise_order(conf: Any) -> str:
    name = spell(conf, "broker_transport_options")
    return f"In {name}, set 'priority_order' to 'redis' (0 first) or 'rabbitmq' (0 last)."


def read_order(conf: Any) -> str | None:
    """Return the broker whose order applies, or ``None`` if the settings don't tell."""
    order: str | None = (conf.broker_transport_options or {}).get("priority_order")
    if order not in (None, "redis", "rabbitmq"):
        raise ConfigurationError(f"Invalid priority_order {order!r}. {advise_order(conf)}")
    queues = Queues(conf.task_queues).values()
    has_maximum = any(each.max_priority or "x-max-priority" in (each.queue_arguments or ()) for each in queues)
    return order or ("rabbitmq" if has_maximum or conf.task_queue_max_priority else None)


def to_job_priority(priority: int, *, is_sent: bool) -> int:
    return priority and min(max(priority * _find_sign(get_app(), is_sent), LOWEST_PRIORITY), HIGHEST_PRIORITY)


@cache
def _find_sign(app: Any, should_warn: bool) -> int:
    if (order := read_order(app.conf)) is None and should_warn:
        unread = [message for message, _ in find_unread(app.conf, ["broker_transport_options"])]
        telemetry.warning("celery.priority_order", " ".join([UNKNOWN_ORDER, *unread, advise_order(app.conf)]))
    return -1 if order == "redis" else 1
