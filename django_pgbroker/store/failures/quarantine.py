"""Quarantine job types and error groups."""

from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.domain.failures.quarantined import park_quarantined
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway


class HeldType(NamedTuple):
    """A job type whose row the caller's transaction has locked."""

    id: int
    is_quarantined: bool
    reason: str | None


class HeldGroup(NamedTuple):
    """An error group whose row the caller's transaction has locked."""

    error_class: str
    is_quarantined: bool
    reason: str | None


class DeadlyType(NamedTuple):
    """A job type that has just been quarantined for crashing too many workers."""

    name: str
    deaths: int


class CountedDeaths(NamedTuple):
    """The job types that were quarantined, and the names of those that were skipped because they were locked."""

    deadly: tuple[DeadlyType, ...]
    skipped: frozenset[str]


def hold_job_type(gateway: CallerGateway, name: str) -> HeldType | None:
    """Lock a job type's row until the transaction ends. Return ``None`` if it doesn't exist."""
    rows = gateway.fetch_guarded("hold_job_type", {"name": name})
    return HeldType._make(rows[0]) if rows else None


def set_type_quarantine(
    gateway: CallerGateway, type_id: int, *, is_quarantined: bool, actor: str, reason: str | None
) -> None:
    """Quarantine or release a job type. Call ``lock_job_type()`` first."""
    params = {"id": type_id, "is_quarantined": is_quarantined, "actor": actor, "reason": reason}
    gateway.execute("set_type_quarantine", params)


def hold_error_group(gateway: CallerGateway, fingerprint: int) -> HeldGroup | None:
    """Lock an error group's row until the transaction ends. Return ``None`` if it doesn't exist."""
    rows = gateway.fetch_guarded("hold_error_group", {"fingerprint": fingerprint})
    return HeldGroup._make(rows[0]) if rows else None


def set_error_quarantine(
    gateway: CallerGateway, fingerprint: int, *, is_quarantined: bool, actor: str, reason: str | None
) -> None:
    """Quarantine or release an error group. Call ``lock_error_group()`` first."""
    params = {"fingerprint": fingerprint, "is_quarantined": is_quarantined, "actor": actor, "reason": reason}
    gateway.execute("set_error_quarantine", params)


def divert_quarantined(gateway: Gateway, results: Iterable[AttemptResult]) -> list[AttemptResult]:
    """Return the results, changed to park each job that would be retried after a quarantined error."""
    results = list(results)
    fingerprints = {result.error.fingerprint for result in results if result.error is not None}
    if not fingerprints:
        return results
    rows = gateway.fetch("find_quarantined_errors", {"fingerprints": array_of_integers(sorted(fingerprints))})
    quarantined = {fingerprint for (fingerprint,) in rows}
    return [park_quarantined(result, quarantined) for result in results]


def find_type_names(gateway: CallerGateway) -> list[str]:
    """Return the names of all job types, sorted."""
    return [str(name) for (name,) in gateway.fetch("find_type_names")]


def count_deaths(gateway: Gateway, job_types: Iterable[str], most: int, window_seconds: float) -> CountedDeaths:
    """Count one worker crash for each job type, and quarantine those that reach ``max_crashes`` within the window.

    The window starts at the first counted crash. This never waits: a job type whose row is locked isn't counted.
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
