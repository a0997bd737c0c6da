"""What the members of a run group have come to, and what its policy asks of them, in words."""

from math import ceil
from typing import NamedTuple

from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy


class GroupCounts(NamedTuple):
    """The progress of a run group. A nested group counts as one member.

    Attributes:
        members: The total number of members.
        completed: The number of completed members.
        failed: The number of dead members.
        cancelled: The number of cancelled members.
        expired: The number of expired members.
        culprit_id: The ID of the first job that failed, if known.
        is_complete: `False` if there are too many recent changes for the counts to include them all yet.
    """

    members: int = 0
    completed: int = 0
    failed: int = 0
    cancelled: int = 0
    expired: int = 0
    culprit_id: int | None = None
    is_complete: bool = True

    @property
    def ended(self) -> int:
        """The number of finished members."""
        return self.completed + self.failed + self.cancelled + self.expired

    @property
    def open(self) -> int:
        """The number of waiting or running members."""
        return self.members - self.ended

    @property
    def percent(self) -> float:
        """The percentage of finished members, from 0 to 100. It is 0 for an empty group."""
        return min(100.0, max(0.0, 100.0 * self.ended / self.members)) if self.members > 0 else 0.0

    @property
    def sentence(self) -> str:
        """A summary such as `"3 of 5 completed, 1 dead"`."""
        others = (("dead", self.failed), ("cancelled", self.cancelled), ("expired", self.expired))
        told = [f"{count:,} {word}" for word, count in others if count]
        return ", ".join([f"{self.completed:,} of {self.members:,} completed", *told])


def describe_need(policy: CompletionPolicy, threshold: float | None, members: int) -> str:
    """What a group needs to be completed: ``needs all``, ``needs 3``, ``needs 80% (4 of 5)``.

    Args:
        policy: of the group.
        threshold: of the policies AT_LEAST (a number) and SHARE (0 to 1).
        members: so many there are now.
    """
    match policy:
        case CompletionPolicy.ANY:
            return "needs one"
        case CompletionPolicy.AT_LEAST:
            return f"needs {threshold or 0:,.0f}"
        case CompletionPolicy.SHARE:
            share = threshold or 0.0
            # a share such as 0.8 of 5 must not become 5 by the last bit of a float
            return f"needs {100 * share:.6g}% ({ceil(round(share * members, 6)):,} of {members:,})"
        case CompletionPolicy.ALL_FINISHED:
            return "needs all to finish"
        case CompletionPolicy.NEVER:
            return "cancelled before it was sealed"
    return "needs all"
