"""The circuit breakers that the code and the settings declare. Asked by starting workers and by the gatekeeper."""

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.failures.breakers import DeclaredBreaker, collect_breakers
from django_pgbroker.registry import registry


def list_declared_breakers() -> list[DeclaredBreaker]:
    """All of them, sorted by name.

    Raises:
        ConfigurationError: the settings are wrong.
    """
    queues = get_settings().queues or {}
    return collect_breakers(
        [((each.name, *each.aliases), each.breaker) for each in registry.all() if each.breaker is not None],
        {name: queue.breaker for name, queue in queues.items() if queue.breaker is not None},
    )
