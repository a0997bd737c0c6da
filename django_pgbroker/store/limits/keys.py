"""Walk over the keys of limits and sequences for maintenance. Each function returns where to continue, or 0."""

from django_pgbroker.store.gateway import Gateway


def find_keys_with_room(gateway: Gateway, after: int, batch: int) -> tuple[list[int], int]:
    """Return the keys that have both parked jobs and room for them."""
    key_ids, last = gateway.fetch_one("find_keys_with_room", {"after": after, "batch": batch})
    return key_ids, last or 0


def prune_limit_keys(gateway: Gateway, after: int, batch: int, idle_seconds: float) -> tuple[int, int]:
    """Delete unused keys and return their number."""
    deleted, last = gateway.fetch_one(
        "prune_limit_keys", {"after": after, "batch": batch, "idle_seconds": idle_seconds}
    )
    return deleted, last or 0
