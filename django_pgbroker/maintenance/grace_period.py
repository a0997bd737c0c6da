"""Give workers time to reconnect and report after an outage, before maintenance takes their jobs."""

import math
import time

from django_pgbroker.conf import get_settings


class GracePeriod:
    """Two heartbeat intervals that start again whenever the maintenance loop reconnects or stalls."""

    def __init__(self) -> None:
        self._heartbeat_seconds = get_settings().heartbeat_seconds
        self.seconds = 2 * self._heartbeat_seconds
        self._ends_at = -math.inf
        self._stalls_at = math.inf

    def restart(self) -> None:
        self._ends_at = time.monotonic() + self.seconds

    def expect(self, wait_seconds: float) -> None:
        """Announce a wait and the task after it. Taking a heartbeat interval longer than the wait is a stall."""
        self._restart_after_stall()
        self._stalls_at = time.monotonic() + wait_seconds + self._heartbeat_seconds

    @property
    def seconds_left(self) -> float:
        """Read this after the query that finds the jobs, because that query can be the one that stalls."""
        self._restart_after_stall()
        return max(self._ends_at - time.monotonic(), 0.0)

    def _restart_after_stall(self) -> None:
        if time.monotonic() > self._stalls_at:
            self._stalls_at = math.inf
            self.restart()
