"""Read limits and the usage of their keys, for operators."""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from django.db import transaction

from django_pgbroker.domain.limits.declared import LimitValue
from django_pgbroker.domain.limits.rules import LimitKind, LimitScope
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway

#: Counts stop one above these numbers.
MAX_KEYS = 100_000
MAX_PARKED = 10_000

_MAX_SUGGESTED = 1_000


class StoredLimit(NamedTuple):
    """A row of ``job_limit`` with the value in effect."""

    id: int
    scope: LimitScope
    target_id: int | None
    is_overridden: bool
    value: LimitValue


class UsageRow(NamedTuple):
    """The totals of a limit, and the usage of one of its keys. ``room`` is the number of free slots or tokens."""

    limit_id: int
    all_keys: int
    all_parked: int
    is_exact: bool
    key: str
    tenant: str | None
    running: int
    room: float
    parked: int
    paused_seconds: float | None


class JobKeyRow(NamedTuple):
    """One key that a job needs. A sequence has no ``limit_id``, and a key that was never used has no ``room``."""

    is_parked_on: bool
    limit_id: int | None
    key: str
    tenant: str | None
    running: int
    room: float | None
    needed: float
    tokens_per_second: float | None
    ahead: int
    earlier_job_id: int | None
    paused_seconds: float | None


def find_limits(gateway: CallerGateway, name: str) -> dict[LimitKind, StoredLimit]:
    """Return the limits that have this name."""
    return {
        LimitKind(kind): StoredLimit(pk, LimitScope(scope), target, is_overridden, LimitValue(LimitKind(kind), *value))
        for pk, scope, target, is_overridden, kind, *value in gateway.fetch("find_limits", {"name": name})
    }


def find_limit_targets(gateway: CallerGateway) -> list[str]:
    """Return names that ``set_limit()`` accepts. Long lists are cut off."""
    return [name for (name,) in gateway.fetch("find_limit_targets", {"most": _MAX_SUGGESTED})]


def find_limit_usage(gateway: CallerGateway, limit_ids: Iterable[int], shown: int) -> list[UsageRow]:
    """Return the ``shown`` busiest keys of each limit."""
    params = {"ids": array_of_integers(limit_ids), "shown": shown, "most_keys": MAX_KEYS, "most_parked": MAX_PARKED}
    return [UsageRow(*row) for row in _fetch_by_index(gateway, "find_limit_usage", params)]


def find_job_limits(gateway: CallerGateway, job_id: int) -> list[JobKeyRow]:
    """Return the keys that a live job needs."""
    params = {"id": job_id, "most_parked": MAX_PARKED}
    return [JobKeyRow(*row) for row in _fetch_by_index(gateway, "find_job_limits", params)]


def _fetch_by_index(gateway: CallerGateway, name: str, params: Mapping[str, Any]) -> list[tuple[Any, ...]]:
    """Run a statement without table scans. With outdated statistics, it would scan the job table for each key."""
    with transaction.atomic(using=gateway.alias):
        gateway.fetch("prefer_indexes")
        rows = gateway.fetch(name, params)
        # The rollback restores the planner settings of an enclosing transaction.
        transaction.set_rollback(True, using=gateway.alias)
    return rows
