"""Store and look up the IDs and stamps of revoked Celery tasks."""

from collections.abc import Collection

from django_pgbroker.store.arrays import array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: How long a revocation applies. It only matters for tasks that had no job when they were revoked.
REVOCATION_DAYS = 7


def add_revocations(gateway: CallerGateway, tenant: str, keys: Collection[str]) -> bool:
    """Store or renew revocations, and delete some expired ones. Return ``False`` if the tenant does not exist."""
    params = {"tenant": tenant, "keys": array_of_texts(sorted(set(keys))), "days": REVOCATION_DAYS}
    return bool(gateway.fetch_guarded("add_revocations", params)[0][0])


def find_revocations(gateway: Gateway | CallerGateway, tenant: str, limit: int) -> list[str]:
    """Return the keys of a tenant's newest revocations."""
    return [key for (key,) in gateway.fetch("find_revocations", {"tenant": tenant, "most": limit})]


def has_revocation(gateway: Gateway | CallerGateway, tenant: str, keys: Collection[str]) -> bool:
    return bool(gateway.fetch("has_revocation", {"tenant": tenant, "keys": array_of_texts(keys)}))
