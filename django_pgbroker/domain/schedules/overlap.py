"""What a schedule does when an occurrence comes while the one before has not ended."""

from enum import StrEnum


class Overlap(StrEnum):
    """What to do with an occurrence when the one before has not ended: it still waits or runs."""

    ALLOW = "allow"  # make it
    SKIP = "skip"  # do not; the history tells
    QUEUE_BEHIND = "queue_behind"  # it waits until the one before has ended, however
    CANCEL_PREVIOUS = "cancel_previous"  # the one before is cancelled, and it waits until that has ended
