"""Share one check for work between the frequent maintenance tasks, so that an idle process makes few transactions."""

import math
import time

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.maintenance.duty import MaintenanceTask
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.maintenance_work import Work, find_work
from django_pgbroker.tenancy import all_tenants

_INTERVAL_SECONDS = 3.0

#: After a failed check, no task is skipped for this long.
_RETRY_SECONDS = 60.0


class WorkCheck:
    """One check for work that the frequent tasks share, so that an idle process runs few transactions.

    The result is cached until ``expires_at``. The check looks that far ahead, so a known due time is never missed.
    """

    def __init__(self) -> None:
        self._seconds = min(_INTERVAL_SECONDS, get_settings().reclaim_interval_seconds)
        self._work: Work | None = None
        self.expires_at = -math.inf

    def can_skip(self, gateway: Gateway, duty: MaintenanceTask) -> bool:
        """Return whether the task can wait until ``expires_at``.

        Raises:
            psycopg.Error: The connection was lost.
        """
        if time.monotonic() >= self.expires_at:
            self._refresh(gateway)
        return self._work is not None and duty.can_skip(self._work)

    def _refresh(self, gateway: Gateway) -> None:
        try:
            with all_tenants():
                self._work, seconds = find_work(gateway, self._seconds), self._seconds
        except psycopg.Error as error:
            if gateway.connection.closed:
                raise
            self._work, seconds = None, _RETRY_SECONDS
            telemetry.info(
                "maintenance.check_failed", f"Could not check for work, so every maintenance task runs: {error}".strip()
            )
        self.expires_at = time.monotonic() + seconds
