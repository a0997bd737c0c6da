"""The stored states and policies of dependencies and run groups."""

from enum import IntEnum

from django_pgbroker.domain.states import LabelledEnum


class OnFailure(LabelledEnum):
    """What happens to a job when its dependency finishes without completing, or misses its deadline."""

    CANCEL = 0
    RELEASE = 1
    HOLD = 2


class Callback(IntEnum):
    """The run group outcome that a callback waits for. ``ENDED`` means that no member is waiting or running."""

    COMPLETED = 1
    FAILED = 2
    ENDED = 3


class GroupState(IntEnum):
    """The state of a run group.

    Attributes:
        OPEN: Not yet sealed, or still waiting for members to finish.
        COMPLETED: Sealed, and its completion policy is met. This state is final.
        FAILED: All members finished without meeting the completion policy. Redriving a member reopens the group.
        CANCELLED: Cancelled, and not redriven since. For its dependents and callbacks, it fails once all members have
            finished. `RunGroup.state` never has this value.
    """

    OPEN = 0
    COMPLETED = 1
    FAILED = 2
    CANCELLED = 3

    @property
    def label(self) -> str:
        """The state's name in lower case, such as `"open"`."""
        return self.name.lower()

    def __str__(self) -> str:
        return self.label


def read_group_state(stored: int, *, is_cancelled: bool) -> GroupState:
    """Return the state to show. A cancelled group still completes if its last running members do."""
    return GroupState.CANCELLED if is_cancelled and stored != GroupState.COMPLETED else GroupState(stored)


class CompletionPolicy(IntEnum):
    """The condition for a sealed group to complete. It fails if all members finish without meeting the condition.

    ``ALL``, ``ANY``, ``AT_LEAST`` and ``SHARE`` count completed members. ``ALL_FINISHED`` accepts members in any
    finished state. ``NEVER`` is for a group that was cancelled before it was sealed, so members may be missing.
    """

    ALL = 0
    ANY = 1
    AT_LEAST = 2
    SHARE = 3
    ALL_FINISHED = 4
    NEVER = 5

    @property
    def label(self) -> str:
        return self.name.lower().replace("_", " ")


class AtDeadline(LabelledEnum):
    """What happens to a run group that is not sealed by its deadline."""

    CANCEL = 0
    SEAL = 1
