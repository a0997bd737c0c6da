"""Measure the usage of queue depth limits and tenant quotas."""

from django_pgbroker.store.gateway import CallerGateway, Gateway


def measure(gateway: CallerGateway, statement: str, name: str, limit: int) -> int:
    """Run a statement that adds up at most ``limit`` rows of the queue or tenant ``name``."""
    [(used,)] = gateway.fetch_guarded(statement, {"name": name, "most": limit})
    return int(used)


def find_enqueue_delay(gateway: CallerGateway, tenant: str, jobs: int) -> float:
    """Return the seconds until ``jobs`` fewer jobs count towards the tenant's enqueue rate."""
    [(seconds,)] = gateway.fetch_guarded("find_enqueue_delay", {"name": tenant, "most": jobs})
    return float(seconds)


def record_enqueues(gateway: CallerGateway, tenant: str, jobs: int, period: float) -> None:
    """Count jobs towards the tenant's enqueue rate for ``period`` seconds."""
    gateway.execute("record_enqueues", {"name": tenant, "jobs": jobs, "period": period})


def prune_enqueue_counts(gateway: Gateway, batch: int) -> int:
    """Delete up to ``batch`` rows that no longer count, and return their number."""
    return gateway.execute("prune_enqueue_counts", {"batch": batch})
