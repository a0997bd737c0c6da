"""Find out whether queues have workers."""

from django_pgbroker.store.gateway import CallerGateway


def find_queue_service(gateway: CallerGateway, queue: str) -> tuple[bool, bool]:
    """Return whether a queue is paused, and whether a live worker serves it."""
    [(is_paused, is_served)] = gateway.fetch("find_queue_service", {"queue": queue})
    return is_paused, is_served


def find_served_queues(gateway: CallerGateway) -> list[str]:
    """Return the names of the queues that workers are claiming from."""
    return [name for (name,) in gateway.fetch("find_served_queues")]
