"""Measure the usage of queue depth limits and tenant quotas."""

from django_pgbroker.store.gateway import CallerGateway


def measure(gateway: CallerGateway, statement: str, name: str, limit: int) -> int:
    """Run a statement that adds up at most ``limit`` rows of the queue or tenant ``name``."""
    [(used,)] = gateway.fetch_guarded(statement, {"name": name, "most": limit})
    return int(used)


def find_enqueue_delay(gateway: CallerGateway, tenant: str, jobs: int) -> float:
    """Return the seconds until ``jobs`` fewer jobs count towards the tenant's enqueue rate."""
    [(seconds,)] = gateway.fetch_guarded("find_enqueue_delay", {"name": tenant, "most": jobs})
    return float(seconds)
