"""Aggregate the deltas of run groups and update their states."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy, GroupState
from django_pgbroker.domain.workflows.edge_fates import describe_job
from django_pgbroker.domain.workflows.group_rules import GroupCounts, GroupVerdict, decide_group, describe_failure
from django_pgbroker.store.arrays import array_of_booleans, array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway, Params

#: The number of deltas that one statement aggregates.
DELTA_BATCH = 5_000

#: The number of members to search for a root cause if the recorded one is no longer valid.
_MEMBERS_READ = 1_000

_NO_CAUSE: tuple[int | None, str | None] = (None, None)


class Folded(NamedTuple):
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


def fold_groups(gateway: Gateway | CallerGateway, ids: Iterable[int], batch: int = DELTA_BATCH) -> Folded:
    """Aggregate the deltas of groups and their ancestors, and update their states. Call this in a transaction.

    Locked and deleted groups are skipped. ``batch`` limits the deltas per statement, and a group's state only changes
    once it has no deltas left.
    """
    total = Folded()
    left = frozenset(ids)
    while left:
        folded = _fold_level(gateway, sorted(left), batch)
        total = Folded(
            total.deltas + folded.deltas,
            total.busy | folded.busy,
            total.unfinished | folded.unfinished,
            total.decided | folded.decided,
        )
        # A parent has a new delta now, even if it was just aggregated. Nesting has no cycles, so the loop ends.
        left = folded.parents
    return total


def _fold_level(gateway: Gateway | CallerGateway, ids: Sequence[int], batch: int) -> Folded:
    held = [int(row[0]) for row in gateway.fetch("lock_groups", {"ids": array_of_integers(ids)})]
    busy = _find_busy(gateway, sorted(set(ids) - set(held)))
    if not held:
        return Folded(busy=busy)
    rows = gateway.fetch("fold_groups", {"ids": array_of_integers(held), "batch": batch})
    deltas = sum(row[-1] for row in rows)
    groups = [_read_counts(row[:-1]) for row in rows]
    if deltas >= batch:
        return Folded(deltas, busy, unfinished=frozenset(held))
    results = {group: decide_group(group) for group in groups}
    decided = {group: result for group, result in results.items() if result.is_news}
    if decided:
        _decide(gateway, decided)
    return Folded(
        deltas,
        busy,
        decided=frozenset(group.id for group in decided),
        parents=frozenset(
            group.parent_id
            for group, result in decided.items()
            if group.parent_id is not None and result.state is not group.state
        ),
    )


def _find_busy(gateway: Gateway | CallerGateway, ids: Sequence[int]) -> frozenset[int]:
    if not ids:
        return frozenset()
    return frozenset(int(row[0]) for row in gateway.fetch("find_existing_groups", {"ids": array_of_integers(ids)}))


def _read_counts(row: Sequence[object]) -> GroupCounts:
    group = GroupCounts._make(row)
    return group._replace(state=GroupState(group.state), policy=CompletionPolicy(group.policy))


def _decide(gateway: Gateway | CallerGateway, decided: dict[GroupCounts, GroupVerdict]) -> None:
    ordered = sorted(decided)
    results = [decided[group] for group in ordered]
    failed = [group for group in ordered if decided[group].state is GroupState.FAILED]
    causes = _find_causes(gateway, failed)
    params = {
        "ids": array_of_integers(group.id for group in ordered),
        "states": array_of_integers(result.state for result in results),
        "ended": array_of_booleans(result.has_ended for result in results),
        "culprits": array_of_numbers(causes.get(group.id, _NO_CAUSE)[0] for group in ordered),
        "reasons": array_of_texts(causes.get(group.id, _NO_CAUSE)[1] for group in ordered),
    }
    gateway.execute("decide_groups", params)


def _find_causes(
    gateway: Gateway | CallerGateway, failed: Sequence[GroupCounts]
) -> dict[int, tuple[int | None, str | None]]:
    """Return the root cause job and the failure reason of each group."""
    causes: dict[int, tuple[int | None, str | None]] = {group.id: (None, describe_failure(group)) for group in failed}
    lost = [group for group in failed if group.lost]
    if lost:
        params: Params = {
            "group_ids": array_of_integers(group.id for group in lost),
            "job_ids": array_of_numbers(group.culprit_id for group in lost),
            "most": _MEMBERS_READ,
        }
        for group_id, job_id, state, job_type, culprit_id in gateway.fetch("find_culprits", params):
            parent = describe_job(job_id, state, job_type, culprit_id)
            causes[group_id] = parent.culprit_id, parent.why
    return causes
