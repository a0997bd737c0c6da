"""What became of an occurrence, and why it was made. The one place that knows the numbers."""

from enum import IntEnum


class OccurrenceState(IntEnum):
    """What became of an occurrence.

    MADE: there is a job or a run group of it. MISSED: nobody was there in time, and the policy runs none; one row
    stands for all that were missed together. SKIPPED: the one before had not ended.
    """

    MADE = 0
    MISSED = 1
    SKIPPED = 2

    @property
    def label(self) -> str:
        """The state as a word, the same in commands, admin and docs."""
        return self.name.lower()


class Cause(IntEnum):
    """Why an occurrence was made. DUE: its time had come. MISFIRE: it was missed, and the policy makes it late."""

    DUE = 0
    MISFIRE = 1
    MANUAL = 2
    BACKFILL = 3

    @property
    def label(self) -> str:
        """The cause as a word, the same in commands, admin and docs."""
        return self.name.lower()
