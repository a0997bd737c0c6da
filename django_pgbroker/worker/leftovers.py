"""Decide whether an idle worker with ``--until-empty`` or ``--burst`` has anything left to wait for."""

import time
from collections.abc import Iterable
from typing import Protocol

from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import UNCOUNTED_OUTCOMES
from django_pgbroker.worker.session import Session

#: How long ``--burst`` waits for due jobs that don't start, for example because of a rate limit.
_PATIENCE_SECONDS = 10.0


class Maintenance(Protocol):
    @property
    def is_busy(self) -> bool:
        """Whether it may be about to make more jobs due."""

    def follow_up(self, attempts: int) -> bool:
        """Deal with the outcomes of the worker's attempts so far. Return ``False`` if that is already done."""


class Leftovers:
    """Used by the main thread."""

    def __init__(self) -> None:
        self.maintenance: Maintenance | None = None
        self._attempts = 0
        self._waiting_since: float | None = None

    def record(self, results: Iterable[AttemptResult]) -> None:
        """Jobs that only go back to their queue must not keep the worker running."""
        if attempts := sum(each.outcome not in UNCOUNTED_OUTCOMES for each in results):
            self._attempts += attempts
            self._waiting_since = None

    @property
    def awaits_maintenance(self) -> bool:
        return self.maintenance is not None and self.maintenance.is_busy

    def exist(self, session: Session) -> bool:
        if session.has_unfinished_work():
            self._waiting_since = self._waiting_since or time.monotonic()
            if not session.options.is_burst or time.monotonic() - self._waiting_since < _PATIENCE_SECONDS:
                return True
        return self.maintenance is not None and self.maintenance.follow_up(self._attempts)
