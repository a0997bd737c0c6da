"""Commit the start of each at-most-once job from its child process. Asking the worker would take twice as long."""

import math
import time
from collections.abc import Callable
from contextlib import suppress
from queue import Empty, SimpleQueue

from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import Outcome
from django_pgbroker.runtime.db.job_sessions import ignore_use
from django_pgbroker.store.gateway import CallerGateway, autocommit
from django_pgbroker.store.leases import record_starts
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.worker.handlers.hygiene import clean_up_connections, drop_dead_connections
from django_pgbroker.worker.pools.process.protocol import ChildConfig, Frame, pack_object
from django_pgbroker.worker.pools.starts import FailureLog

#: The pause before the last try. A heartbeat locks all of the worker's jobs for less than this.
_RETRY_SECONDS = 0.02

#: After an error, the child doesn't try its own connection for this long. PostgreSQL logs each failure.
_ASK_SECONDS = 60.0

_REPLY_SECONDS = 0.5


class ChildStarts:
    """Record each start with the success of the previous job, on the Django connection that handlers use.

    If that fails, ask the worker with ``send``.
    """

    def __init__(self, config: ChildConfig, send: Callable[[bytes], None]) -> None:
        self._config = config
        self._send = send
        #: From the worker: a fencing token, and whether its job may start.
        self.replies: SimpleQueue[tuple[int, bool]] = SimpleQueue()
        self._succeeded: list[ClaimedJob] = []
        self._asks_until = -math.inf
        self._log = FailureLog()

    def record(self, claim: ClaimedJob) -> bool:
        """Return whether the job may start."""
        if claim.has_begun:
            return True
        try:
            if time.monotonic() >= self._asks_until and self._commit(claim):
                return True
        except Exception:
            self._asks_until = time.monotonic() + _ASK_SECONDS
        if self._ask_worker(claim):
            return True
        time.sleep(_RETRY_SECONDS)
        return self._ask_worker(claim)

    def _ask_worker(self, claim: ClaimedJob) -> bool:
        successes = [(each.id, each.lease_token) for each in self._succeeded]
        self._send(pack_object(Frame.START, (claim.lease_token, successes)))
        with suppress(Empty):
            while True:
                token, may_start = self.replies.get(timeout=_REPLY_SECONDS)
                if token == claim.lease_token:  # Otherwise it came too late for an earlier job.
                    return may_start
        self._log.add(f"The worker didn't reply within {_REPLY_SECONDS:g}s.")
        return False

    def add_result(self, claim: ClaimedJob, result: AttemptResult) -> None:
        self._succeeded = [claim] if result.outcome is Outcome.COMPLETED else []

    def _commit(self, claim: ClaimedJob) -> bool:
        try:
            drop_dead_connections()
            gateway = CallerGateway(self._config.database)
            with all_tenants(), autocommit(gateway.connection):
                started = record_starts(gateway, [claim], self._succeeded, self._config.lease_seconds)
            ignore_use(gateway.connection)
            return claim.id in started
        except Exception as error:
            clean_up_connections(error)
            raise
