"""Seal or cancel run groups that weren't sealed in time."""

from collections.abc import Callable
from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.domain.workflows.dependency_states import AtDeadline
from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.group_reads import find_nested_groups
from django_pgbroker.store.workflows.run_groups import (
    OverdueGroup,
    cancel_waiting_members,
    hold_overdue_groups,
    require_all_members,
    seal_run_groups,
)

#: The number of groups per tick. Their rows stay locked until the tick ends.
_GROUPS = 20

#: The number of nested groups, at any depth, to cancel with a group. Any others wait for their own deadline.
_MAX_NESTED = 10_000


class GroupSealer(OnDemandTask):
    """Seal or cancel the run groups that are past ``seal_by``, because their producer crashed or never sealed them.

    A group that is being cancelled is sealed once it has no waiting members left.
    """

    name = "group_sealer"
    interval_seconds = 5.0
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Seal a few groups, and cancel up to ``batch`` members."""
        groups = hold_overdue_groups(gateway, _GROUPS)
        cancelled = 0
        reports: list[Callable[[], None]] = []
        for group in groups:
            if group.at_deadline is AtDeadline.CANCEL:
                reason = f"run group {group.name!r} was not sealed by {group.seal_by:%Y-%m-%d %H:%M:%S %Z}"
                count, has_more = _cancel_within(gateway, group, reason, max(batch - cancelled, 1))
                cancelled += count
                if has_more:
                    continue
            reports.append(_seal(gateway, group))
        return TickResult(
            len(reports) + cancelled,
            has_more=cancelled >= batch or len(reports) == _GROUPS,
            reports=tuple(reports),
        )


def _cancel_within(gateway: Gateway, group: OverdueGroup, reason: str, batch: int) -> tuple[int, bool]:
    """Seal the nested groups, and cancel up to ``batch`` waiting members of the group and its nested groups."""
    within = find_nested_groups(gateway, group.id, _MAX_NESTED)
    # Update all groups first, because cancelling a member also cancels its dependents in any of them.
    seal_run_groups(gateway, set(within) - {group.id}, reason=f"cancelled by pgbroker: {reason}", is_cancel=True)
    require_all_members(gateway, within)
    cancelled = 0
    for each in within:
        count, has_more = cancel_waiting_members(gateway, each, reason, batch - cancelled)
        cancelled += count
        if has_more or cancelled >= batch:
            return cancelled, True
    return cancelled, False


def _seal(gateway: Gateway, group: OverdueGroup) -> Callable[[], None]:
    if group.at_deadline is AtDeadline.SEAL:
        reason = f"sealed by pgbroker: still open at {group.seal_by:%Y-%m-%d %H:%M:%S %Z}"
        seal_run_groups(gateway, [group.id], reason=reason)
    else:
        reason = f"cancelled by pgbroker: still open at {group.seal_by:%Y-%m-%d %H:%M:%S %Z}"
        seal_run_groups(gateway, [group.id], reason=reason, is_cancel=True)
    return partial(telemetry.warning, "group.overdue", f"Run group {reason}.", run_group=group.name)
