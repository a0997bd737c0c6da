"""Pause and resume queues."""

from django_pgbroker.domain.options import NOT_GIVEN, Instant
from django_pgbroker.store.gateway import CallerGateway, Gateway


def pause_queue(  # noqa: PLR0917
    gateway: CallerGateway, queue: str, actor: str, source: str, reason: str | None, until: Instant = NOT_GIVEN
) -> bool:
    """Pause a queue or replace its pause, with an audit entry. Return ``False`` if nothing changed."""
    params = {
        "queue": queue,
        "actor": actor,
        "source": source,
        "reason": reason,
        "resume_at": until.at,
        "resume_seconds": until.seconds,
    }
    return bool(gateway.fetch_guarded("pause_queue", params))


def resume_queue(gateway: CallerGateway, queue: str, actor: str, source: str, reason: str | None) -> bool:
    """Resume a queue, with an audit entry. Return ``False`` if it isn't paused or doesn't exist."""
    params = {"queue": queue, "actor": actor, "source": source, "reason": reason}
    return bool(gateway.fetch_guarded("resume_queue", params))


def resume_due_queues(gateway: Gateway, *, actor: str, source: str, reason: str) -> list[str]:
    """Resume the queues whose pause has expired, with audit entries, and return their names."""
    params = {"actor": actor, "source": source, "reason": reason}
    return [str(name) for (name,) in gateway.fetch("resume_due_queues", params)]
