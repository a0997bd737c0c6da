"""The member counts of a run group, and descriptions of its progress and completion policy."""

from math import ceil
from typing import NamedTuple

from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy


class GroupCounts(NamedTuple):
    """The progress of a run group. In `RunGroupHandle.progress()`, the members are jobs at any depth of nesting.

    Attributes:
        members: The total number of members.
        completed: The number of completed members.
        failed: The number of dead members.
        cancelled: The number of cancelled members.
        expired: The number of expired members.
        root_cause_id: The ID of the first job that failed, if known.
        is_exact: `False` if there are too many recent changes for the counts to include them all yet.
    """

    members: int = 0
    completed: int = 0
    failed: int = 0
    cancelled: int = 0
    expired: int = 0
    root_cause_id: int | None = None
    is_exact: bool = True

    @property
    def finished(self) -> int:
        """The number of finished members."""
        return self.completed + self.failed + self.cancelled + self.expired

    @property
    def open(self) -> int:
        """The number of waiting or running members."""
        return self.members - self.finished

    @property
    def percent(self) -> float:
        """The percentage of finished members, from 0 to 100. It is 0 for an empty group."""
        return min(100.0, max(0.0, 100.0 * self.finished / self.members)) if self.members > 0 else 0.0

    @property
    def summary(self) -> str:
        """A summary such as `"3 of 5 completed, 1 dead"`."""
        others = (("dead", self.failed), ("cancelled", self.cancelled), ("expired", self.expired))
        parts = [f"{count:,} {label}" for label, count in others if count]
        return ", ".join([f"{self.completed:,} of {self.members:,} completed", *parts])


class GroupProgress(GroupCounts):
    """The job counts of a run group and whether it has finished, as returned by `RunGroupHandle.progress()`."""

    # Not a field of the tuple, whose length and keys are public.
    is_sealed: bool = False

    @property
    def is_finished(self) -> bool:
        """Whether the group and its nested groups are sealed and all jobs have finished, successfully or not."""
        return self.is_sealed and self.is_exact and self.open == 0

    @property
    def percent(self) -> float:
        """The percentage of finished members, from 0 to 100. An empty group is at 100 once it is sealed."""
        return 100.0 if self.is_finished else super().percent

    def __repr__(self) -> str:
        names = (*self._fields, "is_finished")
        return f"GroupProgress({', '.join(f'{name}={getattr(self, name)}' for name in names)})"


def describe_completion(policy: CompletionPolicy, threshold: float | None, members: int) -> str:
    """Describe a completion policy: ``needs all``, ``needs 3``, ``needs 80% (4 of 5)``."""
    match policy:
        case CompletionPolicy.ANY:
            return "needs one"
        case CompletionPolicy.AT_LEAST:
            return f"needs {threshold or 0:,.0f}"
        case CompletionPolicy.SHARE:
            share = threshold or 0.0
            # Round first, so that a floating-point error can't turn 0.8 of 5 into 5.
            return f"needs {100 * share:.6g}% ({ceil(round(share * members, 6)):,} of {members:,})"
        case CompletionPolicy.ALL_FINISHED:
            return "needs all to finish"
        case CompletionPolicy.NEVER:
            return "cancelled before it was sealed"
    return "needs all"
