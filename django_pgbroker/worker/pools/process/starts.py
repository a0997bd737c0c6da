"""Commit the start of each at-most-once job from its child process. Asking the worker would take twice as long."""

import time
from contextlib import suppress

from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import Outcome
from django_pgbroker.runtime.connections import describe_error
from django_pgbroker.store.gateway import CallerGateway, autocommit
from django_pgbroker.store.leases import record_starts
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.worker.handlers.hygiene import clean_up_connections, drop_dead_connections
from django_pgbroker.worker.pools.process.protocol import ChildConfig
from django_pgbroker.worker.pools.starts import FailureLog

#: The pause before the second try. A heartbeat locks all of the worker's jobs for less than this.
_RETRY_SECONDS = 0.02


class ChildStarts:
    """Record each start with the success of the previous job, on the Django connection that handlers use."""

    def __init__(self, config: ChildConfig) -> None:
        self._config = config
        self._succeeded: list[ClaimedJob] = []
        self._log = FailureLog()

    def record(self, claim: ClaimedJob) -> bool:
        """Return whether the job may start."""
        if claim.has_begun:
            return True
        with suppress(Exception):
            if self._commit(claim):
                return True
        time.sleep(_RETRY_SECONDS)
        try:
            return self._commit(claim)
        except Exception as error:
            self._log.add(f"Error: {describe_error(error)}")
            return False

    def add_result(self, claim: ClaimedJob, result: AttemptResult) -> None:
        self._succeeded = [claim] if result.outcome is Outcome.COMPLETED else []

    def _commit(self, claim: ClaimedJob) -> bool:
        try:
            drop_dead_connections()
            gateway = CallerGateway(self._config.database)
            with all_tenants(), autocommit(gateway.connection):
                return claim.id in record_starts(gateway, [claim], self._succeeded, self._config.lease_seconds)
        except Exception as error:
            clean_up_connections(error)
            raise
