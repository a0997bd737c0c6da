"""How an edge and a run group stand, and what their failures come to. The one place that knows the numbers."""

from enum import IntEnum


class OnFailure(IntEnum):
    """What becomes of a job when what it waits for ends otherwise than completed, or not by its deadline."""

    CANCEL = 0
    RELEASE = 1
    HOLD = 2

    @property
    def label(self) -> str:
        """The policy as a word, the same in code, commands, admin and docs."""
        return self.name.lower()


class Callback(IntEnum):
    """The ending of a run group that a callback waits for. ENDED: no member is left that waits or runs."""

    COMPLETED = 1
    FAILED = 2
    ENDED = 3


class GroupState(IntEnum):
    """The state of a run group.

    Attributes:
        OPEN: Not yet sealed, or still waiting for members to finish.
        COMPLETED: Sealed, and its completion policy is met. This state is final.
        FAILED: All members finished without meeting the completion policy. Redriving a member reopens the group.
    """

    OPEN = 0
    COMPLETED = 1
    FAILED = 2

    @property
    def label(self) -> str:
        """The state's name in lower case, such as `"open"`."""
        return self.name.lower()

    def __str__(self) -> str:
        return self.label


class CompletionPolicy(IntEnum):
    """When a sealed group is completed. It has failed when no member is left and it is not.

    ALL: every member completed. ANY: one did. AT_LEAST: so many did. SHARE: so large a part did.
    ALL_FINISHED: every member ended, however. NEVER: it was cancelled before it was sealed, so members may be missing.
    """

    ALL = 0
    ANY = 1
    AT_LEAST = 2
    SHARE = 3
    ALL_FINISHED = 4
    NEVER = 5

    @property
    def label(self) -> str:
        """The policy as words, the same in commands, admin and docs."""
        return self.name.lower().replace("_", " ")


class AtDeadline(IntEnum):
    """What becomes of a run group that nobody has sealed in time."""

    CANCEL = 0
    SEAL = 1

    @property
    def label(self) -> str:
        """The policy as a word, the same in code, commands, admin and docs."""
        return self.name.lower()
