"""Tell the workers that something is barred, or no longer: they ask for what with a heartbeat. For duties and verbs."""

from django.db.backends.base.base import BaseDatabaseWrapper

from django_pgbroker.conf import get_settings
from django_pgbroker.runtime.announcer import announce, announce_on_commit
from django_pgbroker.runtime.listener import GATES


def announce_gates(alias: str) -> None:
    """Announce it from the background thread; returns at once and never raises.

    Args:
        alias: a key of ``settings.DATABASES``.
    """
    if get_settings().listen:
        announce(alias, GATES)


def announce_gates_on_commit(alias: str, connection: BaseDatabaseWrapper | None = None) -> None:
    """Announce it as soon as the caller's transaction has committed; at once where there is none.

    Args:
        alias: the caller's connection.
        connection: the caller's, where it is at hand.
    """
    if get_settings().listen:
        announce_on_commit(alias, GATES, connection)
