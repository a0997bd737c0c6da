"""The advisory locks of maintenance tasks."""

from hashlib import blake2b

from django_pgbroker.store.gateway import Gateway


def try_duty_lock(gateway: Gateway, duty_name: str) -> bool:
    """Try to take a maintenance task's lock until the transaction ends. Return whether it was free."""
    (is_held,) = gateway.fetch_one("try_duty_lock", {"key": duty_key(duty_name)})
    return bool(is_held)


def duty_key(duty_name: str) -> int:
    """Return the advisory lock key for a name. Old and new releases share these locks, so the key must never change."""
    digest = blake2b(f"django_pgbroker duty {duty_name}".encode(), digest_size=8).digest()
    return int.from_bytes(digest, "big", signed=True)
