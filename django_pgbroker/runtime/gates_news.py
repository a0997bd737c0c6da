"""Notify workers that a circuit breaker or a quarantine changed."""

from django.db.backends.base.base import BaseDatabaseWrapper

from django_pgbroker.conf import get_settings
from django_pgbroker.runtime.announcer import announce, announce_on_commit
from django_pgbroker.runtime.listener import GATES


def announce_gates(alias: str) -> None:
    """Notify workers that a circuit breaker or a quarantine changed. They read the new state with a heartbeat."""
    if get_settings().listen:
        announce(alias, GATES)


def announce_gates_on_commit(alias: str, connection: BaseDatabaseWrapper | None = None) -> None:
    """Like ``notify_breakers()``, but wait until the caller's transaction commits."""
    if get_settings().listen:
        announce_on_commit(alias, GATES, connection)
