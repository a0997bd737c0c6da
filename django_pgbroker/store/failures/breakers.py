"""Circuit breakers in the database: declared, counted, opened and closed. For workers, the gatekeeper and operators."""

import json
from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from enum import StrEnum
from typing import NamedTuple

from django_pgbroker.domain.failures.breaker_states import BreakerState
from django_pgbroker.domain.failures.breakers import DeclaredBreaker, StoredBreaker
from django_pgbroker.domain.failures.rejections import list_ignored_errors
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: Rows looked at for a probe, in claim order.
_HEAD = 1_000


class Counts(NamedTuple):
    """What calls came to."""

    failures: int
    successes: int


class Noted(NamedTuple):
    """A breaker that took in what a worker counted; whether that opened it, and why."""

    id: int
    name: str
    is_opened: bool
    reason: str


class TrippedBreaker(NamedTuple):
    """A breaker that is not closed, as ``find_tripped_breakers.sql`` saw it."""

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
    is_forgotten: bool


class ProbeStanding(StrEnum):
    """What a probe tells."""

    PASSED = "passed"
    FAILED = "failed"
    WAITING = "waiting"
    GONE = "gone"


class Probe(NamedTuple):
    """A job that was let through, and the name of its queue."""

    id: int
    queue: str


class HeldBreaker(NamedTuple):
    """A breaker whose row the caller's transaction holds."""

    id: int
    state: BreakerState
    is_held_open: bool
    job_type_ids: list[int]
    queue_id: int | None


def declare_breakers(gateway: Gateway, declared: Collection[DeclaredBreaker]) -> list[StoredBreaker]:
    """Make the rows of breakers, or give them the rules that the code has now; the answer is in no order.

    Raises:
        psycopg.Error: as the server answered; nothing has changed.
    """
    described = [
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
    rows = gateway.fetch("declare_breakers", {"breakers": json.dumps(described)})
    for each in declared:
        if each.former_names:
            gateway.execute(
                "move_breaker_state", {"name": each.name, "former_names": array_of_texts(each.former_names)}
            )
    return [StoredBreaker(number, name, window, queue, tuple(types)) for number, name, window, queue, types in rows]


def note_results(gateway: Gateway, counts: Mapping[int, Counts]) -> list[Noted]:
    """Add what was counted, and open breakers whose rule holds by that.

    Args:
        gateway: a connection of the broker's own.
        counts: by the id of the breaker.

    Returns:
        The breakers that took it in; one that another session holds did not, and nor did one that is gone.

    Raises:
        psycopg.Error: as the server answered; nothing was counted.
    """
    ids = sorted(counts)
    params = {
        "ids": array_of_integers(ids),
        "failures": array_of_integers(counts[each].failures for each in ids),
        "successes": array_of_integers(counts[each].successes for each in ids),
    }
    return [Noted._make(row) for row in gateway.fetch("note_results", params)]


def find_tripped_breakers(gateway: Gateway, batch: int) -> list[TrippedBreaker]:
    """Up to ``batch`` that want a decision and that nobody holds; the transaction holds them from now on.

    Raises:
        psycopg.Error: as the server answered.
    """
    rows = gateway.fetch("find_tripped_breakers", {"batch": batch})
    return [TrippedBreaker(number, name, BreakerState(state), *rest) for number, name, state, *rest in rows]


def judge_probes(gateway: Gateway, breaker: TrippedBreaker) -> dict[int, ProbeStanding]:
    """What the probes of a half-open breaker tell, by their ids.

    Raises:
        psycopg.Error: as the server answered.
    """
    params = {
        "ids": array_of_integers(breaker.probe_ids),
        "since": breaker.changed_at,
        "queue_id": breaker.queue_id,
        "is_overdue": breaker.is_overdue,
    }
    results = {job_id: ProbeStanding(word) for job_id, word in gateway.fetch("judge_probes", params)}
    if ProbeStanding.FAILED in results.values() and (ignored := list_ignored_errors(breaker.name)):
        errors = gateway.fetch("find_probe_errors", {"ids": params["ids"], "since": breaker.changed_at})
        results |= {job_id: ProbeStanding.PASSED for job_id, classes in errors if ignored.issuperset(classes)}
    return results


def choose_probes(gateway: Gateway, breaker: TrippedBreaker, count: int) -> list[Probe]:
    """Let up to ``count`` jobs through that a worker would take and that are no probes yet, the oldest first.

    Raises:
        psycopg.Error: as the server answered; nothing has moved.
    """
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
    """Name the probes of a half-open breaker; those that are dropped give back the attempt that they were given.

    Raises:
        psycopg.Error: as the server answered.
    """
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
    """Bring a breaker from one state into another, and write it down; False when it is in another one by now.

    Args:
        gateway: any.
        breaker_id: of its row.
        origin, target: the states.
        reason: kept with the change.
        actor: who does it; None is the breaker itself. One that an actor opens stays open until somebody closes it.
        probe_ids: of one that becomes half-open.

    Raises:
        psycopg.Error, django.db.DatabaseError: as the server answered; nothing has changed.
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
    """Forget closed breakers that no code has declared for a day, and name them.

    Raises:
        psycopg.Error: as the server answered; nothing has changed.
    """
    return [str(name) for (name,) in gateway.fetch("remove_stale_breakers")]


def hold_breaker(gateway: CallerGateway, name: str) -> HeldBreaker | None:
    """Keep the row of a breaker until the transaction ends; None where there is none.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch_guarded("hold_breaker", {"name": name})
    if not rows:
        return None
    number, state, is_held_open, job_type_ids, queue_id = rows[0]
    return HeldBreaker(number, BreakerState(state), is_held_open, job_type_ids, queue_id)


def find_breaker_names(gateway: CallerGateway) -> list[str]:
    """The names of all breakers, sorted.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    return [str(name) for (name,) in gateway.fetch("find_breaker_names")]
