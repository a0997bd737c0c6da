"""Read circuit breakers with their rules, state, recent counts and history."""

from dataclasses import dataclass
from datetime import datetime

from django_pgbroker.conf import current_database
from django_pgbroker.domain.errors import UnknownBreaker
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.models import Breaker, BreakerChange, JobType
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.failures.breakers import describe_unknown_breaker

#: The number of state changes to show for one breaker.
HISTORY_LIMIT = 20


@dataclass(frozen=True, slots=True)
class BreakerOverview:
    """A circuit breaker's rules, recent counts and last state change."""

    id: int
    name: str
    state: str
    queue: str | None
    job_types: tuple[str, ...]
    failure_count: int
    failure_share: float
    window_seconds: float
    open_seconds: float
    probe_count: int
    failures: int
    successes: int
    changed_at: datetime
    changed_by: str | None
    change_reason: str | None
    probes_at: datetime | None
    probe_ids: tuple[int, ...]

    @property
    def is_tripped(self) -> bool:
        """Whether the breaker is open or half-open."""
        return self.state != BreakerState.CLOSED.label


@dataclass(frozen=True, slots=True)
class Change:
    """One change of a breaker's state."""

    occurred_at: datetime
    from_state: str
    to_state: str
    actor: str | None
    reason: str | None


def list_breakers(using: str | None = None) -> list[BreakerOverview]:
    """Return all circuit breakers, tripped breakers first, then by name."""
    database = using or current_database()
    breakers = list(Breaker.objects.using(database).select_related("queue").annotate(read_at=Clock()))
    names = dict(
        JobType.objects.using(database)
        .filter(pk__in={type_id for breaker in breakers for type_id in breaker.job_type_ids})
        .values_list("id", "name")
    )
    found = [_describe(breaker, names) for breaker in breakers]
    return sorted(found, key=lambda each: (not each.is_tripped, each.name))


def find_breaker(name: str, using: str | None = None) -> BreakerOverview:
    """Return one circuit breaker, or raise ``UnknownBreaker`` with a suggestion of similar names."""
    breakers = {breaker.name: breaker for breaker in list_breakers(using)}
    if name not in breakers:
        raise UnknownBreaker(describe_unknown_breaker(name, breakers))
    return breakers[name]


def read_history(breaker_id: int, using: str | None = None, limit: int = HISTORY_LIMIT) -> list[Change]:
    """Return a breaker's state changes, newest first."""
    changes = BreakerChange.objects.using(using or current_database()).filter(breaker_id=breaker_id)
    return [
        Change(
            change.occurred_at,
            BreakerState(change.from_state).label,
            BreakerState(change.to_state).label,
            change.actor,
            change.reason,
        )
        for change in changes.order_by("-id")[:limit]
    ]


def _describe(breaker: Breaker, names: dict[int, str]) -> BreakerOverview:
    failures, successes = count_recent(breaker)
    return BreakerOverview(
        id=breaker.pk,
        name=breaker.name,
        state=BreakerState(breaker.state).label,
        queue=breaker.queue.name if breaker.queue else None,
        job_types=tuple(sorted(names.get(type_id, f"#{type_id}") for type_id in breaker.job_type_ids)),
        failure_count=breaker.failure_count,
        failure_share=breaker.failure_share,
        window_seconds=breaker.window_seconds,
        open_seconds=breaker.open_seconds,
        probe_count=breaker.probe_count,
        failures=failures,
        successes=successes,
        changed_at=breaker.changed_at,
        changed_by=breaker.changed_by,
        change_reason=breaker.change_reason,
        probes_at=breaker.probes_at,
        probe_ids=tuple(breaker.probe_ids),
    )


def count_recent(breaker: Breaker) -> tuple[int, int]:
    """Return the failures and successes in the current window, or for a tripped breaker, the counts that opened it.

    The row must be annotated with the database's time as ``read_at``.
    """
    age = (breaker.read_at - breaker.window_began_at).total_seconds()  # type: ignore[attr-defined]
    current = breaker.window_failures, breaker.window_successes
    previous = breaker.before_failures, breaker.before_successes
    if breaker.state == BreakerState.CLOSED and age >= breaker.window_seconds:
        return 0, 0
    if breaker.state == BreakerState.CLOSED and age >= breaker.window_seconds / 2:
        return current
    return current[0] + previous[0], current[1] + previous[1]
