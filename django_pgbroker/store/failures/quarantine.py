"""Quarantine of job types and of errors, in their rows. For ``operations.quarantine``, the reclaimer and the worker."""

from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.domain.failures.quarantined import park_quarantined
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway


class HeldType(NamedTuple):
    """A job type whose row the caller's transaction holds."""

    id: int
    is_quarantined: bool
    reason: str | None


class HeldGroup(NamedTuple):
    """An error group whose row the caller's transaction holds."""

    error_class: str
    is_quarantined: bool
    reason: str | None


class DeadlyType(NamedTuple):
    """A job type that has just been quarantined because its handlers died too often."""

    name: str
    deaths: int


class CountedDeaths(NamedTuple):
    """What became of a count: the types that it quarantined, and the names of those whose rows another held."""

    deadly: tuple[DeadlyType, ...]
    skipped: frozenset[str]


def hold_job_type(gateway: CallerGateway, name: str) -> HeldType | None:
    """Keep the row of a job type until the transaction ends; None where there is none.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch_guarded("hold_job_type", {"name": name})
    return HeldType._make(rows[0]) if rows else None


def set_type_quarantine(
    gateway: CallerGateway, type_id: int, *, is_quarantined: bool, actor: str, reason: str | None
) -> None:
    """Write the decision into the row that ``hold_job_type`` keeps.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    params = {"id": type_id, "is_quarantined": is_quarantined, "actor": actor, "reason": reason}
    gateway.execute("set_type_quarantine", params)


def hold_error_group(gateway: CallerGateway, fingerprint: int) -> HeldGroup | None:
    """Keep the row of an error group until the transaction ends; None where there is none.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch_guarded("hold_error_group", {"fingerprint": fingerprint})
    return HeldGroup._make(rows[0]) if rows else None


def set_error_quarantine(
    gateway: CallerGateway, fingerprint: int, *, is_quarantined: bool, actor: str, reason: str | None
) -> None:
    """Write the decision into the row that ``hold_error_group`` keeps.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    params = {"fingerprint": fingerprint, "is_quarantined": is_quarantined, "actor": actor, "reason": reason}
    gateway.execute("set_error_quarantine", params)


def divert_quarantined(gateway: Gateway, results: Iterable[AttemptResult]) -> list[AttemptResult]:
    """The verdicts, with those jobs parked that would be tried again after an error that is quarantined.

    Raises:
        psycopg.Error: as the server answered.
    """
    results = list(results)
    fingerprints = {result.error.fingerprint for result in results if result.error is not None}
    if not fingerprints:
        return results
    rows = gateway.fetch("find_quarantined_errors", {"fingerprints": array_of_integers(sorted(fingerprints))})
    quarantined = {fingerprint for (fingerprint,) in rows}
    return [park_quarantined(result, quarantined) for result in results]


def find_type_names(gateway: CallerGateway) -> list[str]:
    """The names of all job types, sorted.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    return [str(name) for (name,) in gateway.fetch("find_type_names")]


def count_deaths(gateway: Gateway, job_types: Iterable[str], most: int, window_seconds: float) -> CountedDeaths:
    """Count once each job type whose handlers died with their process, and quarantine those that did so too often.

    It waits for nobody: a type whose row another transaction holds is skipped, and is not counted.

    Args:
        gateway: a connection of the broker's own.
        job_types: their names.
        most: so many within the window quarantine a type.
        window_seconds: from the first death that is counted.

    Returns:
        The types that are quarantined by it, and those that were skipped.

    Raises:
        psycopg.Error: as the server answered; nothing has changed.
    """
    params = {"job_types": array_of_texts(sorted(job_types)), "most": most, "window_seconds": window_seconds}
    rows = gateway.fetch("count_deaths", params)
    return CountedDeaths(
        tuple(DeadlyType(name, deaths) for name, deaths in rows if deaths is not None),
        frozenset(name for name, deaths in rows if deaths is None),
    )


def share_quarantine(gateway: CallerGateway, names: Iterable[str]) -> None:
    """Quarantine all names of one job type if any of them is quarantined."""
    gateway.execute("share_quarantine", {"names": array_of_texts(names)})
