"""The states of a circuit breaker, as ``breaker.state`` holds them."""

from enum import IntEnum


class BreakerState(IntEnum):
    """The value of ``breaker.state``. A closed breaker lets all jobs run, an open one none, a half-open one probes."""

    CLOSED = 0
    OPEN = 1
    HALF_OPEN = 2

    @property
    def label(self) -> str:
        return self.name.lower().replace("_", "-")

    def __str__(self) -> str:
        return self.label
