"""Aggregate, mute, annotate and delete error groups. A group is all the errors with one fingerprint."""

import json
from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway, Params
from django_pgbroker.tenancy import is_visible

#: A group's sample traceback is replaced when it is this old.
SAMPLE_SECONDS = 3_600.0

#: How many times to search for deltas again after finding that some of their groups are locked.
_MAX_SCANS = 5

#: The limits of ``count_failing_jobs``. The dashboard searches for all errors at every refresh.
_ALL_ERRORS_LIMITS = {"newest": 5_000, "inspected": 2_000}
_ONE_ERROR_LIMITS = {"newest": 10_000, "inspected": 10_000}


class MemberCounts(NamedTuple):
    """The number of tenants and job types that an error group affects."""

    tenants: int
    job_types: int


class FailingJobs(NamedTuple):
    """Unfinished jobs, by the error of their latest failed attempt. There may be more unless ``is_exact``.

    Attributes:
        by_member: By the tenant's name, the queue's ID and the job type's ID.
    """

    by_error: Counter[int]
    by_member: Counter[tuple[str, int, int]]
    is_exact: bool


def count_failing_jobs(gateway: CallerGateway, fingerprint: int | None = None) -> FailingJobs:
    """Count the unfinished jobs of one error, or for all errors those that are being retried."""
    limits = _ALL_ERRORS_LIMITS if fingerprint is None else _ONE_ERROR_LIMITS
    rows = gateway.fetch("count_failing_jobs", {"fingerprint": fingerprint, **limits})
    found = FailingJobs(Counter(), Counter(), is_exact=rows[0][-1])
    for error, tenant, queue_id, job_type_id, jobs, _ in rows:
        if jobs and is_visible(tenant):
            found.by_error[error] += jobs
            found.by_member[tenant, queue_id, job_type_id] += jobs
    return found


def aggregate_error_deltas(gateway: Gateway | CallerGateway, batch: int) -> int:
    """Add up to ``batch`` deltas to their groups, oldest first, and return their number. Call this in a transaction.

    Each statement takes a new snapshot, so it sees the work of a concurrent aggregation that it waited for. If a group
    is locked, for example by an operator's open transaction, all its deltas are left for later so that they stay in
    order.
    """
    ids = _lock_deltas(gateway, batch)
    if not ids:
        return 0
    params = {"ids": array_of_integers(ids), "sample_seconds": SAMPLE_SECONDS}
    [(count,)] = gateway.fetch("aggregate_error_deltas", params)
    return int(count)


def _lock_deltas(gateway: Gateway | CallerGateway, batch: int) -> list[int]:
    """Lock up to ``batch`` of the oldest deltas and their groups, skipping the groups that are already locked."""
    busy: set[int] = set()
    free: list[int] = []
    for _ in range(_MAX_SCANS):
        deltas = gateway.fetch("lock_error_deltas", {"batch": batch, "held": array_of_integers(busy)})
        fingerprints = array_of_integers(sorted({fingerprint for _, fingerprint in deltas}))
        found = {fingerprint for (fingerprint,) in gateway.fetch("lock_error_groups", {"fingerprints": fingerprints})}
        busy |= found
        free = [delta_id for delta_id, fingerprint in deltas if fingerprint not in busy]
        if not found:
            break
    return free


def prune_error_groups(gateway: Gateway, days: int, batch: int) -> int:
    """Delete up to ``batch`` groups that haven't been seen for ``days`` days, and return their number.

    Groups with dead letters, parked jobs, a mute, a quarantine or a note are kept.
    """
    [pruned] = gateway.fetch_one("prune_error_groups", {"days": days, "batch": batch})
    return int(pruned)


def count_members(gateway: CallerGateway, fingerprints: Collection[int], limit: int) -> dict[int, MemberCounts]:
    """Count the tenants and job types of each group, among up to ``limit`` of its members."""
    if not fingerprints:
        return {}
    params = {"fingerprints": array_of_integers(fingerprints), "most": limit}
    rows = gateway.fetch("count_error_members", params)
    return {int(fingerprint): MemberCounts(int(tenants), int(types)) for fingerprint, tenants, types in rows}


def mute_error(gateway: CallerGateway, fingerprint: int, actor: str, source: str, reason: str | None) -> bool:
    """Mute a group. Return ``False`` if it is already muted with this reason or doesn't exist."""
    return bool(gateway.fetch_guarded("mute_error", _audit_params(fingerprint, actor, source, reason)))


def unmute_error(gateway: CallerGateway, fingerprint: int, actor: str, source: str, reason: str | None) -> bool:
    """Unmute a group. Return ``False`` if it isn't muted or doesn't exist."""
    return bool(gateway.fetch_guarded("unmute_error", _audit_params(fingerprint, actor, source, reason)))


def note_error(  # noqa: PLR0917
    gateway: CallerGateway, fingerprint: int, note: str | None, actor: str, source: str, reason: str | None
) -> bool:
    """Replace a group's note. Return ``False`` if the note is unchanged or the group doesn't exist."""
    params = {**_audit_params(fingerprint, actor, source, reason), "note": note}
    return bool(gateway.fetch_guarded("note_error", params))


def _audit_params(fingerprint: int, actor: str, source: str, reason: str | None) -> Params:
    target = json.dumps({"error": write_fingerprint(fingerprint)})
    return {"fingerprint": fingerprint, "target": target, "actor": actor, "source": source, "reason": reason}
