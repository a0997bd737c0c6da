"""The reasons to stop a running handler, and the exception that stops it."""

from enum import Enum
from typing import NamedTuple


class StopKind(Enum):
    """The reason a handler must stop.

    Attributes:
        CANCELLED: The job was cancelled.
        TIMED_OUT: The job exceeded its timeout or deadline.
        DRAINING: The worker is shutting down.
        LOST: The worker lost the job's lease.
    """

    CANCELLED = "cancelled"
    TIMED_OUT = "timed out"
    DRAINING = "draining"
    LOST = "lost"


class Stop(NamedTuple):
    """A request for a handler to stop."""

    kind: StopKind
    reason: str

    @property
    def is_forced(self) -> bool:
        """Whether the worker interrupts the handler, instead of only asking it to stop."""
        return self.kind in (StopKind.CANCELLED, StopKind.TIMED_OUT) or self in (LEASE_NOT_RENEWED, GRACE_PERIOD_OVER)


LEASE_NOT_RENEWED = Stop(StopKind.LOST, "lease could not be renewed in time")
STALLED = Stop(StopKind.TIMED_OUT, "heartbeat timeout exceeded")
GRACE_PERIOD_OVER = Stop(StopKind.DRAINING, "worker could not wait for the job to finish")


class JobStopped(BaseException):
    """Raised inside a handler that must stop. Don't catch it. Clean up in a `finally` block instead.

    It derives from `BaseException`, so `except Exception` doesn't catch it.
    """

    def __init__(self, stop: Stop) -> None:
        super().__init__(stop.reason)
        self.stop = stop

    @property
    def kind(self) -> StopKind:
        """The reason the handler must stop."""
        return self.stop.kind
