"""What the members of a run group have come to, and what its policy asks of them, in words."""

from math import ceil
from typing import NamedTuple

from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy


class GroupCounts(NamedTuple):
    """The counters of one run group; a nested group counts as one member.

    Args:
        members: all that were ever added.
        completed, failed, cancelled, expired: how many ended so; failed ones are dead letters.
        culprit_id: the job that failed first, as far as it is known.
        is_complete: whether everything that happened is counted; else many ends are still to be folded in.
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
        """Members that have ended, however."""
        return self.completed + self.failed + self.cancelled + self.expired

    @property
    def open(self) -> int:
        """Members that wait or run."""
        return self.members - self.ended

    @property
    def percent(self) -> float:
        """How much of it has ended, from 0 to 100; nothing of an empty group."""
        return min(100.0, max(0.0, 100.0 * self.ended / self.members)) if self.members > 0 else 0.0

    @property
    def sentence(self) -> str:
        """As ``3 of 5 completed, 1 dead``."""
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
            return "needs all to end, however"
        case CompletionPolicy.NEVER:
            return "cancelled before it was sealed"
    return "needs all"
