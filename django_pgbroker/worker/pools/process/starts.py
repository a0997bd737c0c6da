"""Commit the start of each at-most-once job from its own process. Asking the worker would take twice as long."""

import time
from collections import deque
from contextlib import suppress

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.runtime.db.job_sessions import ignoring_use
from django_pgbroker.store.gateway import CallerGateway, autocommit
from django_pgbroker.store.leases import record_starts
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.worker.pools.starts import RETRY_SECONDS


class ChildStarts:
    """Record each start with the successes before it, on the Django connection that handlers use. Thread-safe.

    After a crash, only the last job of each slot is then in doubt.
    """

    def __init__(self, database: str, lease_seconds: float) -> None:
        self._database = database
        self._lease_seconds = lease_seconds
        #: The at-most-once jobs that have succeeded since the last call of ``record()``.
        self.succeeded: deque[ClaimedJob] = deque()

    def record(self, claims: list[ClaimedJob]) -> bool:
        """Return whether the jobs may start. Raises the errors of the database."""
        succeeded = []
        with suppress(IndexError):
            while True:
                succeeded.append(self.succeeded.popleft())
        if self._commit(claims, succeeded):
            return True
        time.sleep(RETRY_SECONDS)
        return self._commit(claims, succeeded)

    def _commit(self, claims: list[ClaimedJob], succeeded: list[ClaimedJob]) -> bool:
        gateway = CallerGateway(self._database)
        with all_tenants(), ignoring_use(gateway.connection), autocommit(gateway.connection):
            started = record_starts(gateway, claims, succeeded, self._lease_seconds)
        return all(claim.id in started for claim in claims)
