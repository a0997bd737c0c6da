"""Seal run groups, aggregate their deltas and update their states."""

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.workflows.completion import (
    GroupCounters,
    GroupDecision,
    decide_group,
    describe_failure,
)
from django_pgbroker.domain.workflows.dependency_states import AtDeadline, CompletionPolicy, GroupState
from django_pgbroker.domain.workflows.edge_rules import describe_job
from django_pgbroker.store.arrays import array_of_booleans, array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway, Params
from django_pgbroker.tenancy import is_visible

#: The number of deltas that one statement aggregates.
DELTA_BATCH = 5_000

#: The number of members to search for a root cause if the recorded one is no longer valid.
_ROOT_CAUSE_SCAN = 1_000

_NO_CAUSE: tuple[int | None, str | None] = (None, None)


class FoundGroup(NamedTuple):
    """A run group as the caller's transaction sees it."""

    id: int
    name: str
    tenant: str
    sealed_at: datetime | None
    seal_by: datetime | None


class OverdueGroup(NamedTuple):
    """A locked run group that is past its deadline for sealing."""

    id: int
    name: str
    seal_by: datetime
    at_deadline: AtDeadline


def begin_seal(
    gateway: CallerGateway, ids: Iterable[int], *, reason: str | None = None, is_cancel: bool = False
) -> list[int]:
    """Make groups reject new members once this commits. Return the IDs to pass to ``seal_run_groups()`` next.

    If the caller never does that, maintenance seals or cancels the groups. The arguments are the same.
    """
    params: Params = {"ids": array_of_integers(ids), "reason": reason, "is_cancel": is_cancel}
    return [int(each) for (each,) in gateway.fetch("begin_seal", params)]


def seal_run_groups(
    gateway: CallerGateway | Gateway,
    ids: Iterable[int],
    *,
    reason: str | None = None,
    is_cancel: bool = False,
) -> list[int]:
    """Seal groups, and return the IDs of those that weren't sealed before.

    This waits for transactions that are adding members. Later ones are rejected.

    Args:
        reason: Why the groups are sealed, unless their producer is doing it.
        is_cancel: Whether the groups are being cancelled, so that they can never complete.
    """
    params: Params = {"ids": array_of_integers(ids), "reason": reason, "is_cancel": is_cancel}
    return [int(each) for (each,) in gateway.fetch("seal_run_groups", params)]


def require_all_members(gateway: CallerGateway | Gateway, ids: Iterable[int]) -> list[int]:
    """Set open groups to require all members, before those are cancelled. Return the IDs of the changed groups."""
    return sorted(int(each) for (each,) in gateway.fetch("require_all_members", {"ids": array_of_integers(ids)}))


def mark_cancelled(gateway: CallerGateway | Gateway, ids: Iterable[int], *, even_if_failed: bool = False) -> int:
    """Make open groups show as cancelled, and return how many didn't. Their members and dependents are unaffected."""
    states = [GroupState.OPEN, GroupState.FAILED] if even_if_failed else [GroupState.OPEN]
    params: Params = {"ids": array_of_integers(ids), "is_cancelled": True, "states": array_of_integers(states)}
    return gateway.execute("mark_cancelled", params)


def unmark_cancelled(gateway: CallerGateway, ids: Iterable[int]) -> None:
    """Undo ``mark_cancelled()`` for groups that are being redriven."""
    params: Params = {"ids": array_of_integers(ids), "is_cancelled": False, "states": array_of_integers(GroupState)}
    gateway.execute("mark_cancelled", params)


def find_run_group(
    gateway: CallerGateway, *, group_id: int | None = None, tenant: str | None = None, name: str | None = None
) -> FoundGroup | None:
    """Return a group by its ID, or by its tenant and name."""
    rows = gateway.fetch("find_run_group", {"id": group_id, "tenant": tenant, "name": name})
    return next((found for found in map(FoundGroup._make, rows) if is_visible(found.tenant)), None)


def lock_overdue_groups(gateway: Gateway, batch: int) -> list[OverdueGroup]:
    """Lock up to ``batch`` groups that weren't sealed in time, skipping those that are gaining a member."""
    rows = gateway.fetch("lock_overdue_groups", {"batch": batch})
    return [OverdueGroup(found, name, seal_by, AtDeadline(policy)) for found, name, seal_by, policy in rows]


def cancel_waiting_members(gateway: Gateway, group_id: int, reason: str, batch: int) -> tuple[int, bool]:
    """Cancel up to ``batch`` members that aren't running. The transaction must have locked the group.

    Return the number cancelled, and whether waiting members remain, including locked ones.
    """
    locked = [job_id for (job_id,) in gateway.fetch("lock_waiting_members", {"group_id": group_id, "batch": batch})]
    if locked:
        gateway.fetch("cancel_jobs", {"ids": array_of_integers(locked), "actor": "pgbroker", "reason": reason})
    return len(locked), bool(gateway.fetch_one("has_waiting_members", {"group_id": group_id})[0])


class AggregationResult(NamedTuple):
    """The result of aggregating deltas. Each set contains run group IDs.

    Args:
        busy: Groups that were skipped because they are locked.
        unfinished: Groups that have more deltas than one batch.
        decided: Groups whose status changed, so that their dependents must be updated.
        parents: The parent groups of those, which must be aggregated next.
    """

    deltas: int = 0
    busy: frozenset[int] = frozenset()
    unfinished: frozenset[int] = frozenset()
    decided: frozenset[int] = frozenset()
    parents: frozenset[int] = frozenset()


def find_uncounted_groups(gateway: Gateway, batch: int, after: int = 0) -> list[int]:
    """Return the IDs of up to ``batch`` groups after the ID ``after`` that have deltas."""
    return [int(row[0]) for row in gateway.fetch("find_uncounted_groups", {"after": after, "batch": batch})]


def aggregate_groups(
    gateway: Gateway | CallerGateway, ids: Iterable[int], batch: int = DELTA_BATCH
) -> AggregationResult:
    """Aggregate the deltas of groups and their ancestors, and update their states. Call this in a transaction.

    Locked and deleted groups are skipped. ``batch`` limits the deltas per statement, and a group's state only changes
    once it has no deltas left.
    """
    total = AggregationResult()
    remaining = frozenset(ids)
    while remaining:
        level = _aggregate_level(gateway, sorted(remaining), batch)
        total = AggregationResult(
            total.deltas + level.deltas,
            total.busy | level.busy,
            total.unfinished | level.unfinished,
            total.decided | level.decided,
        )
        # A parent has a new delta now, even if it was just aggregated. Nesting has no cycles, so the loop ends.
        remaining = level.parents
    return total


def _aggregate_level(gateway: Gateway | CallerGateway, ids: Sequence[int], batch: int) -> AggregationResult:
    locked = [int(row[0]) for row in gateway.fetch("lock_groups", {"ids": array_of_integers(ids)})]
    busy = _find_busy(gateway, sorted(set(ids) - set(locked)))
    if not locked:
        return AggregationResult(busy=busy)
    rows = gateway.fetch("aggregate_groups", {"ids": array_of_integers(locked), "batch": batch})
    deltas = sum(row[-1] for row in rows)
    groups = [_read_counts(row[:-1]) for row in rows]
    if deltas >= batch:
        return AggregationResult(deltas, busy, unfinished=frozenset(locked))
    decisions = {group: decide_group(group) for group in groups}
    decided = {group: decision for group, decision in decisions.items() if decision.is_changed}
    if decided:
        _set_states(gateway, decided)
    return AggregationResult(
        deltas,
        busy,
        decided=frozenset(group.id for group in decided),
        parents=frozenset(
            group.parent_id
            for group, decision in decided.items()
            if group.parent_id is not None and decision.state is not group.state
        ),
    )


def _find_busy(gateway: Gateway | CallerGateway, ids: Sequence[int]) -> frozenset[int]:
    if not ids:
        return frozenset()
    return frozenset(int(row[0]) for row in gateway.fetch("find_existing_groups", {"ids": array_of_integers(ids)}))


def _read_counts(row: Sequence[object]) -> GroupCounters:
    group = GroupCounters._make(row)
    return group._replace(state=GroupState(group.state), policy=CompletionPolicy(group.policy))


def _set_states(gateway: Gateway | CallerGateway, decided: dict[GroupCounters, GroupDecision]) -> None:
    ordered = sorted(decided)
    decisions = [decided[group] for group in ordered]
    failed = [group for group in ordered if decided[group].state is GroupState.FAILED]
    causes = _find_root_causes(gateway, failed)
    params = {
        "ids": array_of_integers(group.id for group in ordered),
        "states": array_of_integers(decision.state for decision in decisions),
        "ended": array_of_booleans(decision.has_ended for decision in decisions),
        "culprits": array_of_numbers(causes.get(group.id, _NO_CAUSE)[0] for group in ordered),
        "reasons": array_of_texts(causes.get(group.id, _NO_CAUSE)[1] for group in ordered),
    }
    gateway.execute("set_group_states", params)


def _find_root_causes(
    gateway: Gateway | CallerGateway, failed: Sequence[GroupCounters]
) -> dict[int, tuple[int | None, str | None]]:
    """Return the root cause job and the failure reason of each group."""
    causes: dict[int, tuple[int | None, str | None]] = {group.id: (None, describe_failure(group)) for group in failed}
    lost = [group for group in failed if group.lost]
    if lost:
        params: Params = {
            "group_ids": array_of_integers(group.id for group in lost),
            "job_ids": array_of_numbers(group.culprit_id for group in lost),
            "most": _ROOT_CAUSE_SCAN,
        }
        for group_id, job_id, state, job_type, culprit_id in gateway.fetch("find_root_causes", params):
            parent = describe_job(job_id, state, job_type, culprit_id)
            causes[group_id] = parent.culprit_id, parent.explanation
    return causes
