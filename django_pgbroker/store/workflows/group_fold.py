"""Add what was appended for run groups to their counters, and decide the groups. For workers and duties.

Nothing here waits: a group whose row somebody holds is *busy*, and folded at the next try.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy, GroupState
from django_pgbroker.domain.workflows.edge_fates import describe_job
from django_pgbroker.domain.workflows.group_rules import GroupCounts, GroupVerdict, decide_group, describe_failure
from django_pgbroker.store.arrays import array_of_booleans, array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway, Params

#: Deltas that one statement adds up.
DELTA_BATCH = 5_000

#: Of a group whose culprit is not known any more, so many members are looked at for another one.
_MEMBERS_READ = 1_000

_NO_CAUSE: tuple[int | None, str | None] = (None, None)


class Folded(NamedTuple):
    """What a fold did, with ids of groups.

    ``busy``: others hold them. ``unfinished``: they have more deltas than a batch. ``decided``: they stand otherwise
    than before, and those who wait for them are to be told. ``parents`` of those are to be folded next.
    """

    deltas: int = 0
    busy: frozenset[int] = frozenset()
    unfinished: frozenset[int] = frozenset()
    decided: frozenset[int] = frozenset()
    parents: frozenset[int] = frozenset()


def find_uncounted_groups(gateway: Gateway, batch: int, after: int = 0) -> list[int]:
    """Ids of up to ``batch`` groups behind ``after`` that have deltas.

    Raises:
        psycopg.Error: as the server answered.
    """
    return [int(row[0]) for row in gateway.fetch("find_uncounted_groups", {"after": after, "batch": batch})]


def fold_groups(gateway: Gateway | CallerGateway, ids: Iterable[int], batch: int = DELTA_BATCH) -> Folded:
    """Fold the deltas of some groups and of the groups that these are members of, in the caller's transaction.

    Args:
        gateway: in a transaction.
        ids: of groups; those that are gone are no more folded.
        batch: the most deltas of one statement. A group is decided only when none of its deltas is left.

    Raises:
        psycopg.Error, django.db.DatabaseError: as the server answered; nothing has changed.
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
        # one that was folded beside its member has a delta more now; groups are nested in no circle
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
    """Of each group the job whose failure began it, and the reason in words."""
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
