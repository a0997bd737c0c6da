"""Read the server's connection limits."""

from typing import NamedTuple

from django_pgbroker.store.gateway import CallerGateway


class ConnectionLimit(NamedTuple):
    """A limit of the ``server``, ``role`` or ``database``. ``used`` doesn't include this connection."""

    kind: str
    name: str
    allowed: int
    used: int


def find_connection_limits(gateway: CallerGateway) -> list[ConnectionLimit]:
    """Return the limits that apply to the current role. The server's limit is always included."""
    return [ConnectionLimit(*row) for row in gateway.fetch("find_connection_limits")]
