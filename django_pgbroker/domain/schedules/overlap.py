"""What a schedule does when an occurrence comes while the one before has not ended."""

from enum import StrEnum


class Overlap(StrEnum):
    """How to handle an occurrence while the previous run is still waiting or running."""

    ALLOW = "allow"  # Create it anyway.
    SKIP = "skip"  # Record it as skipped.
    QUEUE_BEHIND = "queue_behind"  # Wait until the previous run has finished, in any state.
    CANCEL_PREVIOUS = "cancel_previous"  # Cancel the previous run and wait until it has finished.
