"""Declare circuit breakers, count results, run probes and change breaker states."""

import json
from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from enum import StrEnum
from typing import NamedTuple

from django_pgbroker.domain.failures.breakers import BreakerState, DeclaredBreaker, StoredBreaker, list_ignored_errors
from django_pgbroker.store.arrays import array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: The number of jobs, in claim order, that are scanned for probes.
_HEAD = 1_000


class Counts(NamedTuple):
    failures: int
    successes: int
    #: If not 0, the breaker opens for at least this long.
    pause_seconds: float = 0.0


class CountedBreaker(NamedTuple):
    """A breaker whose counts were updated, and whether and why that opened it."""

    id: int
    name: str
    is_opened: bool
    reason: str


class TrippedBreaker(NamedTuple):
    """A breaker that is open or half-open. The fields are the columns of ``find_tripped_breakers``."""

    id: int
    name: str
    state: BreakerState
    queue_id: int | None
    job_type_ids: list[int]
    probe_count: int
    probe_ids: list[int]
    changed_at: datetime
    is_due: bool
    is_overdue: bool
    is_stale: bool


class ProbeResult(StrEnum):
    """The result of a probe so far. A ``GONE`` probe won't give a result soon and must be replaced."""

    PASSED = "passed"
    FAILED = "failed"
    WAITING = "waiting"
    GONE = "gone"


class Probe(NamedTuple):
    """A job that tests a half-open breaker, and the name of its queue."""

    id: int
    queue: str


class LockedBreaker(NamedTuple):
    """A breaker whose row the caller's transaction has locked."""

    id: int
    state: BreakerState
    is_held_open: bool
    job_type_ids: list[int]
    queue_id: int | None


def declare_breakers(gateway: Gateway, declared: Collection[DeclaredBreaker]) -> list[StoredBreaker]:
    """Create the breakers or update their rules, and return them in no particular order."""
    definitions = [
        {
            "name": each.name,
            "queue": each.queue,
            "job_types": each.job_types,
            "failures": each.rules.failures,
            "share": each.rules.share,
            "window_seconds": each.rules.window_seconds,
            "open_seconds": each.rules.open_seconds,
            "probes": each.rules.probes,
        }
        for each in declared
    ]
    rows = gateway.fetch("declare_breakers", {"breakers": json.dumps(definitions)})
    for each in declared:
        if each.former_names:
            gateway.execute(
                "move_breaker_state", {"name": each.name, "former_names": array_of_texts(each.former_names)}
            )
    return [
        StoredBreaker(breaker_id, name, window, queue, tuple(types)) for breaker_id, name, window, queue, types in rows
    ]


def record_breaker_counts(gateway: Gateway, counts: Mapping[int, Counts]) -> list[CountedBreaker]:
    """Add counts, keyed by breaker ID, and open the breakers that reach their threshold.

    Return the breakers that accepted their counts. Those that are locked or deleted are left out.
    """
    ids = sorted(counts)
    params = {
        "ids": array_of_integers(ids),
        "failures": array_of_integers(counts[each].failures for each in ids),
        "successes": array_of_integers(counts[each].successes for each in ids),
        "pauses": array_of_numbers(counts[each].pause_seconds for each in ids),
    }
    return [CountedBreaker._make(row) for row in gateway.fetch("record_breaker_counts", params)]


def find_tripped_breakers(gateway: Gateway, batch: int) -> list[TrippedBreaker]:
    """Lock and return up to ``batch`` breakers that need to be evaluated, skipping locked rows."""
    rows = gateway.fetch("find_tripped_breakers", {"batch": batch})
    return [TrippedBreaker(breaker_id, name, BreakerState(state), *rest) for breaker_id, name, state, *rest in rows]


def find_probe_results(gateway: Gateway, breaker: TrippedBreaker) -> dict[int, ProbeResult]:
    """Return the results of a half-open breaker's probes, by job ID."""
    params = {
        "ids": array_of_integers(breaker.probe_ids),
        "since": breaker.changed_at,
        "queue_id": breaker.queue_id,
        "is_overdue": breaker.is_overdue,
    }
    results = {job_id: ProbeResult(result) for job_id, result in gateway.fetch("find_probe_results", params)}
    if ProbeResult.FAILED in results.values() and (ignored := list_ignored_errors(breaker.name)):
        errors = gateway.fetch("find_probe_errors", {"ids": params["ids"], "since": breaker.changed_at})
        results |= {job_id: ProbeResult.PASSED for job_id, classes in errors if ignored.issuperset(classes)}
    return results


def choose_probes(gateway: Gateway, breaker: TrippedBreaker, count: int) -> list[Probe]:
    """Choose up to ``count`` new probes that a worker would claim, oldest first, and make them pending."""
    params = {
        "breaker_id": breaker.id,
        "queue_id": breaker.queue_id,
        "job_type_ids": array_of_integers(breaker.job_type_ids),
        "batch": count,
        "head": _HEAD,
        "excluded": array_of_integers(breaker.probe_ids),
    }
    return [Probe._make(row) for row in gateway.fetch("choose_probes", params)]


def set_probes(gateway: Gateway, breaker_id: int, probe_ids: Iterable[int]) -> None:
    """Replace the probes of a half-open breaker. Jobs that are no longer probes lose their extra attempt."""
    gateway.execute("set_probes", {"breaker_id": breaker_id, "probe_ids": array_of_integers(probe_ids)})


def change_breaker(
    gateway: Gateway | CallerGateway,
    breaker_id: int,
    origin: BreakerState,
    target: BreakerState,
    *,
    reason: str | None,
    actor: str | None = None,
    probe_ids: Iterable[int] = (),
) -> bool:
    """Change a breaker's state and record the change. Return ``False`` if it is no longer in the state ``origin``.

    Args:
        actor: The operator, or ``None`` for an automatic change. A breaker that an operator opens stays open until it
            is closed manually.
        probe_ids: The probes, if the breaker becomes half-open.
    """
    params = {
        "breaker_id": breaker_id,
        "from_state": int(origin),
        "to_state": int(target),
        "actor": actor,
        "reason": reason,
        "stays": actor is not None,
        "probe_ids": array_of_integers(probe_ids),
    }
    return bool(gateway.fetch("change_breaker", params))


def remove_stale_breakers(gateway: Gateway) -> list[str]:
    """Delete closed breakers that no process has declared for a day, and return their names."""
    return [str(name) for (name,) in gateway.fetch("remove_stale_breakers")]


def lock_breaker(gateway: CallerGateway, name: str) -> LockedBreaker | None:
    """Lock a breaker's row until the transaction ends. Return ``None`` if it doesn't exist."""
    rows = gateway.fetch_guarded("lock_breaker", {"name": name})
    if not rows:
        return None
    breaker_id, state, is_held_open, job_type_ids, queue_id = rows[0]
    return LockedBreaker(breaker_id, BreakerState(state), is_held_open, job_type_ids, queue_id)


def find_breaker_names(gateway: CallerGateway) -> list[str]:
    """Return the names of all breakers, sorted."""
    return [str(name) for (name,) in gateway.fetch("find_breaker_names")]
