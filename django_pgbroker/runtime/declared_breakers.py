"""The circuit breakers that the job types and the settings declare."""

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.failures.breakers import DeclaredBreaker, collect_breakers
from django_pgbroker.registry import registry


def list_declared_breakers() -> list[DeclaredBreaker]:
    """Return the circuit breakers that the job types and the settings declare, sorted by name."""
    queues = get_settings().queues or {}
    return collect_breakers(
        [((each.name, *each.aliases), each.breaker) for each in registry.all() if each.breaker is not None],
        {name: queue.breaker for name, queue in queues.items() if queue.breaker is not None},
    )
