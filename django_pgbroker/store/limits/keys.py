"""Walk over the keys of limits and sequences for maintenance."""

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway


def find_awaited_keys(gateway: Gateway, after: int, batch: int) -> tuple[list[int], list[int]]:
    """Return the next keys that have parked jobs, and those of them that have room."""
    key_ids, with_room = gateway.fetch_one("find_awaited_keys", {"after": after, "batch": batch})
    return key_ids, with_room


def wake_misplaced_jobs(gateway: Gateway, key_ids: list[int], batch: int) -> dict[str, int]:
    """Wake jobs that are parked on a key that no longer applies to them, and return their number by queue."""
    return dict(gateway.fetch("wake_misplaced_jobs", {"key_ids": array_of_integers(key_ids), "batch": batch}))


def prune_limit_keys(gateway: Gateway, after: int, batch: int, idle_seconds: float) -> tuple[int, int]:
    """Delete unused keys. Return their number, and the ID to continue after, which is 0 at the end."""
    deleted, last = gateway.fetch_one(
        "prune_limit_keys", {"after": after, "batch": batch, "idle_seconds": idle_seconds}
    )
    return deleted, last or 0
