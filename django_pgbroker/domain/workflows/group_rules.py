"""When a run group is decided, and what its parent counts of it. Rules alone; ``store.group_fold`` asks them."""

from typing import NamedTuple

from django_pgbroker.domain.plurals import counted
from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy, GroupState

_NEARLY_ONE = 1 - 1e-12


class GroupCounts(NamedTuple):
    """A run group with its counters. A nested group counts as one member of its parent."""

    id: int
    name: str
    state: GroupState
    policy: CompletionPolicy
    threshold: float | None
    is_sealed: bool
    fails_when_empty: bool
    has_ended: bool
    parent_id: int | None
    culprit_id: int | None
    members: int
    completed: int
    failed: int
    cancelled: int
    expired: int

    @property
    def open(self) -> int:
        """The number of unfinished members."""
        return self.members - self.completed - self.lost

    @property
    def lost(self) -> int:
        """The number of members that finished without completing."""
        return self.failed + self.cancelled + self.expired


class GroupVerdict(NamedTuple):
    """A group's state according to its counters. If ``is_changed``, its parent and dependents must be updated."""

    state: GroupState
    has_ended: bool
    is_news: bool


def decide_group(group: GroupCounts) -> GroupVerdict:
    """Return a group's state. ``COMPLETED`` is final, but a failed group reopens while it has an unfinished member.

    A group fails only after all its members have finished, because a dead member can be redriven until then.
    """
    if not group.is_sealed:
        return GroupVerdict(GroupState.OPEN, False, is_news=False)
    has_ended = group.open <= 0
    if group.state is GroupState.COMPLETED or _is_met(group):
        state = GroupState.COMPLETED
    else:
        state = GroupState.FAILED if has_ended else GroupState.OPEN
    has_ended = has_ended or (state is GroupState.COMPLETED and group.has_ended)
    return GroupVerdict(state, has_ended, is_news=(state, has_ended) != (group.state, group.has_ended))


def _is_met(group: GroupCounts) -> bool:
    match group.policy:
        case CompletionPolicy.NEVER:
            return False
        case _ if group.members == 0:
            return not group.fails_when_empty
        case CompletionPolicy.ALL:
            return group.open <= 0 and group.lost == 0
        case CompletionPolicy.ANY | CompletionPolicy.AT_LEAST:
            return group.completed >= (group.threshold or 1)
        case CompletionPolicy.SHARE:
            # In floating point, 0.07 * 100 is slightly more than 7.
            return group.completed >= (group.threshold or 0) * group.members * _NEARLY_ONE
        case CompletionPolicy.ALL_FINISHED:
            return group.open <= 0


def describe_failure(group: GroupCounts) -> str:
    """Return the reason for a group's failure when no single member explains it."""
    if group.members == 0:
        return "the group is empty"
    if group.policy is CompletionPolicy.SHARE:
        return (
            f"{group.completed:,} of {counted(group.members, 'member')} completed, below the required share of "
            f"{group.threshold:g}"
        )
    wanted = {CompletionPolicy.AT_LEAST: f"{group.threshold or 0:g}", CompletionPolicy.ANY: "1"}
    if group.policy in wanted:
        return f"{group.completed:,} of {counted(group.members, 'member')} completed, {wanted[group.policy]} required"
    return f"{group.lost:,} of {counted(group.members, 'member')} did not complete"
