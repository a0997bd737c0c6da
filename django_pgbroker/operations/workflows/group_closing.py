"""Prepare run groups for a cancellation, so that they accept no members and can't complete without all of theirs."""

from collections.abc import Callable, Collection

from django.db import OperationalError

from django_pgbroker.domain.validation import MAX_ID
from django_pgbroker.operations.actors import Actor
from django_pgbroker.store.errors import is_lock_timeout, is_transient
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.queries import find_nested_groups
from django_pgbroker.store.workflows.run_groups import (
    begin_seal,
    mark_cancelled,
    require_all_members,
    seal_run_groups,
)

#: The maximum wait for the lock on a group or a member.
LOCK_TIMEOUT_MILLISECONDS = 3_000


def find_group_ids(gateway: CallerGateway, group_id: int) -> list[int]:
    """Return the IDs of a group and of all groups in it."""
    return find_nested_groups(gateway, group_id, MAX_ID)


def is_blocked(gateway: CallerGateway, error: OperationalError) -> bool:
    """Return whether another transaction was in the way, and the caller has none that the error could have ended."""
    return (is_lock_timeout(error) or is_transient(error)) and not gateway.is_in_transaction


def close_groups(
    gateway: CallerGateway,
    group_id: int,
    actor: Actor,
    on_change: Callable[[dict[str, list[int]]], None] = lambda _changes: None,
) -> OperationalError | None:
    """Cancel a group and its nested groups, but not their members. ``on_change`` is called inside the transactions.

    It receives the groups that were sealed or now need all members, which is none if they only show as cancelled.

    The intent to seal is committed first, so that sealing only waits for transactions that are already adding members.
    That commit records the whole cancellation, because a producer or a maintenance task may seal first.

    Returns:
        The error, if one of those transactions took too long. Cancelling the members can end it.
    """
    reason = ": ".join(filter(None, (f"cancelled by {actor.name}", actor.reason)))

    def record(group_ids: list[int], closed: Collection[int]) -> None:
        is_marked = mark_cancelled(gateway, group_ids)
        changes = {"sealed": sorted(closed), "need_all": require_all_members(gateway, group_ids)}
        if (after := {change: ids for change, ids in changes.items() if ids}) or is_marked:
            on_change(after)

    sealing = set[int]()
    if not gateway.is_in_transaction:
        with gateway.all_or_nothing(LOCK_TIMEOUT_MILLISECONDS):
            group_ids = find_group_ids(gateway, group_id)
            sealing = set(begin_seal(gateway, group_ids, reason=reason, is_cancel=True))
            record(group_ids, sealing)
    try:
        with gateway.all_or_nothing(LOCK_TIMEOUT_MILLISECONDS):
            group_ids, sealed = _seal_all(gateway, group_id, reason)
            record(group_ids, set(sealed) - sealing)
    except OperationalError as error:
        if not is_blocked(gateway, error):
            raise
        return error
    return None


def _seal_all(gateway: CallerGateway, group_id: int, reason: str) -> tuple[list[int], list[int]]:
    """Seal a group and its nested groups. Return the IDs of all of them, and of those that were newly sealed.

    Outer groups come first, because a group that is being added only becomes visible once its parent is sealed. The
    groups that ``ctx.add()`` creates are sealed already, and can keep coming.
    """
    sealed = seal_run_groups(gateway, [group_id], reason=reason, is_cancel=True)
    while True:
        group_ids = find_group_ids(gateway, group_id)
        found = seal_run_groups(gateway, group_ids, reason=reason, is_cancel=True)
        if not found:
            return group_ids, sealed
        sealed += found
