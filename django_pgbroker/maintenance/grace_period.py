"""Give workers time to reconnect and report after an outage, before maintenance takes their jobs."""

import math
import time

from django_pgbroker.conf import get_settings


class GracePeriod:
    """Time for workers to reconnect and report after an outage, before maintenance reclaims their jobs.

    It lasts two heartbeat intervals and restarts whenever the maintenance loop reconnects or stalls.
    """

    def __init__(self) -> None:
        self._heartbeat_seconds = get_settings().heartbeat_seconds
        self.seconds = 2 * self._heartbeat_seconds
        self._ends_at = -math.inf
        self._outage_grace_ends_at = -math.inf
        self._stalls_at = math.inf

    def restart(self, *, is_after_outage: bool = False) -> None:
        self._ends_at = time.monotonic() + self.seconds
        if is_after_outage:
            self._outage_grace_ends_at = self._ends_at

    def was_outage(self, seconds_ago: float) -> bool:
        """Return whether that time was before the end of the grace period of the last outage that this process saw."""
        return time.monotonic() - seconds_ago < self._outage_grace_ends_at

    def expect(self, wait_seconds: float) -> None:
        """Declare a wait that is followed by a task. Overrunning the wait by a heartbeat interval is a stall."""
        now = time.monotonic()  # Read first, so that a stall just after the check is noticed by the next one.
        self._restart_after_stall()
        self._stalls_at = now + wait_seconds + self._heartbeat_seconds

    @property
    def seconds_left(self) -> float:
        """Read this after the query that finds the jobs, because that query can be the one that stalls."""
        self._restart_after_stall()
        return max(self._ends_at - time.monotonic(), 0.0)

    def _restart_after_stall(self) -> None:
        if time.monotonic() > self._stalls_at:
            self._stalls_at = math.inf
            self.restart()
