"""The completion policies of run groups, and the rules that decide a group's state from its counters."""

from dataclasses import dataclass
from typing import Any, NamedTuple

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.validation import MAX_ID, read_integer
from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy, GroupState

#: The policies that have no threshold, by name.
_POLICIES_BY_NAME = {
    "all": CompletionPolicy.ALL,
    "any": CompletionPolicy.ANY,
    "all_finished": CompletionPolicy.ALL_FINISHED,
}

_NEARLY_ONE = 1 - 1e-12


@dataclass(frozen=True)
class Completion:
    """A completion policy. ``threshold`` is the number of members for ``AT_LEAST``, and the fraction for ``SHARE``."""

    policy: CompletionPolicy
    threshold: float | None = None


def at_least(count: int) -> Completion:
    """Return a `completion` policy that completes a run group when `count` of its members have completed.

    Raises:
        InvalidOption: `count` is not a positive integer.
    """
    return Completion(CompletionPolicy.AT_LEAST, float(read_integer("at_least", count, 1, MAX_ID)))


def share(part: float) -> Completion:
    """Return a `completion` policy that completes a run group when a fraction of its members have completed.

    Args:
        part: The fraction, greater than 0 and at most 1.

    Raises:
        InvalidOption: `part` is out of range.
    """
    is_number = isinstance(part, int | float) and not isinstance(part, bool)
    if not is_number or not 0 < part <= 1:
        raise InvalidOption(
            f"share must be a number greater than 0 and at most 1, such as 0.8, got {show_value(part)}."
        )
    return Completion(CompletionPolicy.SHARE, float(part))


def read_completion(given: Any) -> Completion:
    """Validate a run group's ``completion`` option, or raise ``InvalidOption``."""
    if isinstance(given, Completion):
        return given
    if isinstance(given, str) and given in _POLICIES_BY_NAME:
        return Completion(_POLICIES_BY_NAME[given])
    choices = ", ".join(map(repr, _POLICIES_BY_NAME))
    raise InvalidOption(f"completion must be {choices}, at_least(count) or share(part), got {show_value(given)}.")


class GroupCounters(NamedTuple):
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


class GroupDecision(NamedTuple):
    """A group's state according to its counters. If ``is_changed``, its parent and dependents must be updated."""

    state: GroupState
    has_ended: bool
    is_changed: bool


def decide_group(group: GroupCounters) -> GroupDecision:
    """Return a group's state. ``COMPLETED`` is final, but a failed group reopens while it has an unfinished member.

    A group fails only after all its members have finished, because a dead member can be redriven until then.
    """
    if not group.is_sealed:
        return GroupDecision(GroupState.OPEN, False, is_changed=False)
    has_ended = group.open <= 0
    if group.state is GroupState.COMPLETED or _is_met(group):
        state = GroupState.COMPLETED
    else:
        state = GroupState.FAILED if has_ended else GroupState.OPEN
    has_ended = has_ended or (state is GroupState.COMPLETED and group.has_ended)
    return GroupDecision(state, has_ended, is_changed=(state, has_ended) != (group.state, group.has_ended))


def _is_met(group: GroupCounters) -> bool:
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


def describe_failure(group: GroupCounters) -> str:
    """Return the reason for a group's failure when no single member explains it."""
    if group.members == 0:
        return "the group is empty"
    if group.policy is CompletionPolicy.SHARE:
        return (
            f"{group.completed:,} of {counted(group.members, 'member')} completed, below the required share of "
            f"{group.threshold:g}"
        )
    required = {CompletionPolicy.AT_LEAST: f"{group.threshold or 0:g}", CompletionPolicy.ANY: "1"}
    if group.policy in required:
        return f"{group.completed:,} of {counted(group.members, 'member')} completed, {required[group.policy]} required"
    return f"{group.lost:,} of {counted(group.members, 'member')} did not complete"
