"""Commit the start of each at-most-once job from its own process. Asking the worker would take twice as long."""

import threading
import time
from collections import deque
from typing import Any

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.store.direct_gateway import DirectGateway
from django_pgbroker.store.leases import record_starts
from django_pgbroker.worker.pools.base import pop_all
from django_pgbroker.worker.pools.starts import RETRY_SECONDS


class ChildStarts:
    """Record each start with the successes before it, on the connection that its handler gets. Thread-safe.

    After a crash, only the last job of each slot is then in doubt.
    """

    def __init__(self, lease_seconds: float) -> None:
        self._lease_seconds = lease_seconds
        #: The at-most-once jobs that have succeeded since the last call of ``record()``.
        self.succeeded: deque[ClaimedJob] = deque()
        #: One thread commits for all that are waiting.
        self._committing = threading.Lock()
        #: By fencing token.
        self._waiting: dict[int, ClaimedJob] = {}
        self._recorded: set[int] = set()

    def record(self, claim: ClaimedJob | None, wrapper: Any) -> bool:
        """Return whether the job may start. Without one, only record the successes. Raises the database's errors."""
        if self._try(claim, wrapper):
            return True
        time.sleep(RETRY_SECONDS)
        return self._try(claim, wrapper)

    def _try(self, claim: ClaimedJob | None, wrapper: Any) -> bool:
        if claim is None:
            with self._committing:
                self._commit(wrapper)
            return True
        self._waiting[token := claim.lease_token] = claim
        try:
            with self._committing:
                if token not in self._recorded:
                    self._commit(wrapper)
            return token in self._recorded
        finally:
            self._waiting.pop(token, None)
            self._recorded.discard(token)

    def _commit(self, wrapper: Any) -> None:
        claims = [each for token, each in self._waiting.copy().items() if token not in self._recorded]
        if not (claims or self.succeeded):
            return
        started = record_starts(DirectGateway(wrapper), claims, pop_all(self.succeeded), self._lease_seconds)
        self._recorded.update(each.lease_token for each in claims if each.id in started)
