"""Walk over the keys of limits and sequences for maintenance."""

from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway


class AwaitedKeys(NamedTuple):
    """Keys that have parked jobs, those of them that have room, and those whose room no claim is using."""

    ids: list[int]
    with_room: list[int]
    unused: list[int]


def find_awaited_keys(gateway: Gateway, after: int, batch: int) -> AwaitedKeys:
    """Return the next keys that have parked jobs."""
    return AwaitedKeys._make(gateway.fetch_one("find_awaited_keys", {"after": after, "batch": batch}))


def wake_misplaced_jobs(gateway: Gateway, keys: AwaitedKeys, batch: int) -> dict[str, int]:
    """Wake jobs that are parked on a key that is unused or no longer applies, and return their number by queue."""
    params = {"key_ids": array_of_integers(keys.ids), "unused_ids": array_of_integers(keys.unused), "batch": batch}
    return dict(gateway.fetch("wake_misplaced_jobs", params))


def prune_limit_keys(gateway: Gateway, after: int, batch: int, idle_seconds: float) -> tuple[int, int]:
    """Delete unused keys. Return their number, and the ID to continue after, which is 0 at the end."""
    deleted, last = gateway.fetch_one(
        "prune_limit_keys", {"after": after, "batch": batch, "idle_seconds": idle_seconds}
    )
    return deleted, last or 0
