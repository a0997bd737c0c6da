"""Pass the jobs that exceed a worker's share on to the others, and take them back if nobody claims them.

A helper that is frozen or dead sends nothing. So the worker that left the jobs checks again after a grace period.
"""

import math
from typing import NamedTuple

#: A job is left to the worker that should claim it for this long.
GRACE_SECONDS = 0.2


class Leftover(NamedTuple):
    """What a claim has left for the other workers."""

    #: The number of jobs for helpers.
    jobs: int = 0
    #: Whether this worker has claimed in place of a responder that failed.
    is_late: bool = False
    #: Whether a job was left behind uncounted, for which the next worker has to respond.
    needs_responder: bool = False


class Handover:
    """The leftover that the others don't know of yet, and since when this worker has been leaving jobs to them."""

    def __init__(self) -> None:
        self._leftover = Leftover()
        self._left_at: float | None = None

    @property
    def deadline(self) -> float:
        """When this worker claims the jobs that it left, if they are still waiting."""
        return math.inf if self._left_at is None else self._left_at + GRACE_SECONDS

    def leave(self, jobs: int, *, is_late: bool) -> None:
        self._leftover = self._leftover._replace(jobs=jobs, is_late=is_late)

    def request_responder(self) -> None:
        self._leftover = self._leftover._replace(needs_responder=True)

    def take_leftover(self) -> Leftover:
        leftover, self._leftover = self._leftover, Leftover()
        return leftover

    def start_grace(self, now: float) -> None:
        """A period that has started isn't extended, or a steady arrival of jobs could keep the oldest waiting."""
        self._left_at = now if self._left_at is None else min(self._left_at, now)

    def end_grace(self) -> None:
        self._left_at = None

    def learn_check(self, jobs: int, since: float) -> None:
        """The helpers have done their part if all of the waiting ``jobs`` are newer than the handover."""
        if self._left_at is not None and (not jobs or since > self._left_at):
            self.end_grace()
