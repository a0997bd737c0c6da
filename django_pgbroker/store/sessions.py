"""Database sessions: read connection limits, and end the transactions of frozen processes."""

from typing import NamedTuple

from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.statement import ON_PRIMARY

#: A transaction whose client has been silent for this long is rolled back.
FROZEN_SECONDS = 15.0


class ConnectionLimit(NamedTuple):
    """A limit of the ``server``, ``role`` or ``database``. ``used`` doesn't include this connection."""

    kind: str
    name: str
    allowed: int
    used: int


def find_connection_limits(gateway: CallerGateway) -> list[ConnectionLimit]:
    """Return the limits that apply to the current role. The server's limit is always included."""
    return [ConnectionLimit(*row) for row in gateway.fetch("find_connection_limits")]


def limit_scheduler_transaction(gateway: CallerGateway) -> None:
    """Give this transaction on a Django connection the same protection against freezing as internal connections."""
    gateway.execute("limit_scheduler_transaction", {"milliseconds": int(FROZEN_SECONDS * 1000)})


def has_scheduler_session(gateway: CallerGateway) -> bool:
    return bool(gateway.fetch("has_scheduler_session")[0][0])


def terminate_frozen_sessions(gateway: Gateway, batch: int) -> list[str]:
    """Terminate pgbroker sessions whose transactions wait for a silent client. Return their application names."""
    with gateway.transaction():
        gateway.execute("use_login_role")
        params = {"batch": batch, "seconds": FROZEN_SECONDS, "prefix": ON_PRIMARY}
        terminated = gateway.fetch("terminate_frozen_sessions", params)
    return [name for (name,) in terminated]
