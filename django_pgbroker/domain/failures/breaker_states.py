"""The states of a circuit breaker, as ``breaker.state`` holds them."""

from enum import IntEnum


class BreakerState(IntEnum):
    """What a breaker lets through: everything, nothing, or a few probes."""

    CLOSED = 0
    OPEN = 1
    HALF_OPEN = 2

    @property
    def label(self) -> str:
        """The state as a word, the same in commands, admin and docs."""
        return self.name.lower().replace("_", "-")

    def __str__(self) -> str:
        return self.label
