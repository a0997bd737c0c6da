"""Decide which of Celery's queues is the default queue. The database stores that name, so that all apps agree on it.

In these functions, ``own`` is the ``task_default_queue`` of this process. It stands in while no name is stored.
"""

from contextlib import suppress

from django.db import DatabaseError, InterfaceError
from psycopg.pq import TransactionStatus

from django_pgbroker.conf import get_settings
from django_pgbroker.runtime.db.django_connections import transaction_status
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.names import find_celery_name, set_celery_name

#: The stored name, by ``own`` and ``DEFAULT_QUEUE``.
_names: dict[tuple[str, str], str] = {}


def declare_name(own: str, alias: str) -> None:
    """Store ``own``, unless another app was first."""
    settings = get_settings()
    set_celery_name(CallerGateway(alias), settings.default_queue, own)
    if alias == settings.database_of(settings.default_queue):
        _names.pop((own, settings.default_queue), None)
        load_name(own)


def load_name(own: str) -> None:
    """Read the name unless it is known. An error is left to the caller's own query."""
    settings = get_settings()
    queue = settings.default_queue
    if (own, queue) in _names or settings.inline:
        return
    gateway = CallerGateway(settings.database_of(queue))
    connection = gateway.connection
    if connection.vendor == "postgresql" and transaction_status(connection) != TransactionStatus.INERROR:
        with suppress(DatabaseError, InterfaceError):
            if name := find_celery_name(gateway, queue):
                _names[own, queue] = name


def knows_name(own: str) -> bool:
    return (own, get_settings().default_queue) in _names


def find_separate_queue(name: str, own: str) -> str:
    """Return a queue that no other name of Celery's has. This runs no query."""
    default = get_settings().default_queue
    if name == _names.get((own, default), own):
        return default
    return f"celery.{name}" if name == default else name


def find_queue(name: str, own: str) -> str:
    """Like ``find_separate_queue()``, but keep settings working that only provide for the default queue."""
    settings, queue = get_settings(), find_separate_queue(name, own)
    default = settings.default_queue
    if queue == default or name not in (own, default):
        return queue
    is_declared = settings.queues is None or queue in settings.queues
    return queue if is_declared and settings.database_of(queue) == settings.database_of(default) else default
