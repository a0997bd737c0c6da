"""Read and change legal holds."""

from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.schema_locks import PARTITION_LOCK
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.maintenance import advisory_lock_key

HOLD_LOCK = advisory_lock_key("legal holds")


class Hold(NamedTuple):
    tenant_id: int
    tenant: str
    placed_at: datetime
    placed_by: str
    reason: str


def find_holds(gateway: Gateway | CallerGateway) -> list[Hold]:
    return [Hold(*row) for row in gateway.fetch("find_legal_holds")]


def lock_holds(gateway: Gateway | CallerGateway) -> list[Hold]:
    """Return the holds. No hold can be placed until the transaction ends."""
    gateway.execute("wait_for_lock", {"key": HOLD_LOCK, "is_shared": True})
    return find_holds(gateway)


def place_hold(gateway: CallerGateway, tenant_id: int, actor: str, reason: str) -> bool:
    """Wait for the deletions in progress, then place a hold. Return False if the tenant has one."""
    for key in (PARTITION_LOCK, HOLD_LOCK):
        gateway.execute("wait_for_lock", {"key": key, "is_shared": False})
    return bool(gateway.execute("place_legal_hold", {"tenant_id": tenant_id, "actor": actor, "reason": reason}))
