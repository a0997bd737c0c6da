"""Limit how long a frozen process can keep a transaction open."""

from django_pgbroker.store.gateway import CallerGateway, Gateway

#: A transaction whose client has been silent for this long is rolled back.
FROZEN_SECONDS = 15.0


def limit_scheduler_transaction(gateway: CallerGateway) -> None:
    """Give this transaction on a Django connection the same protection against freezing as internal connections."""
    gateway.execute("limit_scheduler_transaction", {"milliseconds": int(FROZEN_SECONDS * 1000)})


def end_frozen_sessions(gateway: Gateway, batch: int) -> list[str]:
    """Terminate pgbroker sessions whose transactions wait for a silent client. Return their application names."""
    with gateway.transaction():
        gateway.execute("use_login_role")
        ended = gateway.fetch("end_frozen_sessions", {"batch": batch, "seconds": FROZEN_SECONDS})
    return [name for (name,) in ended]
