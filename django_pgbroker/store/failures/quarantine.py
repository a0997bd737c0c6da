"""Quarantine job types and error groups."""

from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.domain.attempt_results import park_quarantined
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway


class LockedJobType(NamedTuple):
    """A job type whose row the caller's transaction has locked."""

    id: int
    is_quarantined: bool
    reason: str | None


class LockedErrorGroup(NamedTuple):
    """An error group whose row the caller's transaction has locked."""

    error_class: str
    is_quarantined: bool
    reason: str | None


class QuarantinedType(NamedTuple):
    """A job type that has just been quarantined for crashing too many workers."""

    name: str
    deaths: int


class CrashCount(NamedTuple):
    """The job types that were quarantined, and the names of those that were skipped because they were locked."""

    quarantined: tuple[QuarantinedType, ...]
    skipped: frozenset[str]


def lock_job_type(gateway: CallerGateway, name: str) -> LockedJobType | None:
    """Lock a job type's row until the transaction ends. Return ``None`` if it doesn't exist."""
    rows = gateway.fetch_guarded("lock_job_type", {"name": name})
    return LockedJobType._make(rows[0]) if rows else None


def set_type_quarantine(
    gateway: CallerGateway, type_id: int, *, is_quarantined: bool, actor: str, reason: str | None
) -> None:
    """Quarantine or release a job type. Call ``lock_job_type()`` first."""
    params = {"id": type_id, "is_quarantined": is_quarantined, "actor": actor, "reason": reason}
    gateway.execute("set_type_quarantine", params)


def lock_error_group(gateway: CallerGateway, fingerprint: int) -> LockedErrorGroup | None:
    """Lock an error group's row until the transaction ends. Return ``None`` if it doesn't exist."""
    rows = gateway.fetch_guarded("lock_error_group", {"fingerprint": fingerprint})
    return LockedErrorGroup._make(rows[0]) if rows else None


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


def count_crashes(gateway: Gateway, job_types: Iterable[str], max_crashes: int, window_seconds: float) -> CrashCount:
    """Count one worker crash for each job type, and quarantine those that reach ``max_crashes`` within the window.

    The window starts at the first counted crash. This never waits: a job type whose row is locked isn't counted.
    """
    params = {"job_types": array_of_texts(sorted(job_types)), "most": max_crashes, "window_seconds": window_seconds}
    rows = gateway.fetch("count_crashes", params)
    return CrashCount(
        tuple(QuarantinedType(name, deaths) for name, deaths in rows if deaths is not None),
        frozenset(name for name, deaths in rows if deaths is None),
    )


def share_quarantine(gateway: CallerGateway, names: Iterable[str]) -> None:
    """Quarantine all names of one job type if any of them is quarantined."""
    gateway.execute("share_quarantine", {"names": array_of_texts(names)})
