"""Update run groups, and the dependents of failed jobs, between poll cycles.

This is a separate short transaction because many workers run poll cycles at once. If a group or job is locked, a
maintenance task finishes the work.
"""

import time
from collections.abc import Iterable

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.runtime.hold_logging import report_held
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.dependents import update_dependents
from django_pgbroker.store.workflows.run_groups import aggregate_groups

#: A busy worker batches updates for this long, because each takes several round trips.
_PACE_SECONDS = 0.05

#: The first retry delay for a locked group, which then doubles, and the number of tries before the group is left
#: to the maintenance task.
_RETRY_SECONDS = 0.01
_MAX_TRIES = 7

#: Dependencies per transaction, and transactions between two poll cycles.
_BATCH = 500
_ROUNDS = 4


class RunGroupUpdater:
    """The groups and jobs that need an update. Runs no query unless a job is in a group or fails."""

    def __init__(self) -> None:
        self._groups: set[int] = set()
        self._jobs: set[int] = set()
        self._updated_at = 0.0
        self._tries = 0

    def record(
        self, finished: Iterable[tuple[AttemptResult, ClaimedJob]], parents_to_retry: Iterable[int] = ()
    ) -> None:
        """Record a poll cycle's outcomes. ``parents_to_retry`` are completed jobs whose dependents were locked."""
        was_empty = not (self._groups or self._jobs)
        self._jobs.update(parents_to_retry)
        for result, claim in finished:
            if result.next_state < JobState.COMPLETED:
                continue
            if claim.run_group_id is not None:
                self._groups.add(claim.run_group_id)
            if result.next_state > JobState.COMPLETED:
                self._jobs.add(claim.id)
        if was_empty:
            # Start the delay now, so that a busy worker reports failures to the breakers first.
            self._updated_at = time.monotonic()

    @property
    def seconds_left(self) -> float | None:
        """The time until ``update`` is due, or ``None`` if there is nothing to do."""
        if not (self._groups or self._jobs):
            return None
        pause = _RETRY_SECONDS * 2.0 ** (self._tries - 1) if self._tries else _PACE_SECONDS
        return max(self._updated_at + pause - time.monotonic(), 0.0)

    def update(self, gateway: Gateway, *, is_idle: bool) -> frozenset[str]:
        """Apply the updates if they are due, or at once if the worker ``is_idle``. Return the queues with new jobs.

        A lost connection raises ``psycopg.Error``. Other errors are logged and left to the maintenance task.
        """
        left = self.seconds_left
        if left is None or (left > 0 and not (is_idle and not self._tries)):
            return frozenset()
        groups, jobs = self._groups, self._jobs
        self._groups, self._jobs = set(), set()
        try:
            woken, busy, cancelled = _update(gateway, groups, jobs)
        except psycopg.Error as error:
            self._tries = 0
            if gateway.connection.closed:
                raise
            telemetry.warning(
                "group.update_failed",
                f"Could not update run groups. A maintenance task will update them. Error: {str(error).strip()}",
                groups=len(groups),
            )
            return frozenset()
        self._updated_at = time.monotonic()
        self._jobs |= cancelled
        self._tries = self._tries + 1 if busy else 0
        if self._tries < _MAX_TRIES:
            self._groups |= busy
        else:
            self._tries = 0
        return woken


def _update(gateway: Gateway, groups: set[int], jobs: set[int]) -> tuple[frozenset[str], frozenset[int], set[int]]:
    """Return the queues with new jobs, the groups to retry, and the jobs whose dependents come next."""
    woken: frozenset[str] = frozenset()
    left = frozenset(groups)
    for _ in range(_ROUNDS):
        with gateway.transaction():
            cancelled = update_dependents(gateway, _BATCH, 1, jobs)
            aggregated = aggregate_groups(gateway, left | cancelled.group_ids)
            updated = update_dependents(gateway, _BATCH, 1, group_ids=aggregated.decided)
            log_held = report_held(gateway, cancelled.holds + updated.holds)
        log_held()
        woken |= cancelled.woken_queues | updated.woken_queues
        jobs = set(cancelled.job_ids | updated.job_ids)
        left = aggregated.busy | aggregated.unfinished | updated.group_ids
        if not (jobs or aggregated.unfinished or updated.group_ids):
            break
    return woken, left, jobs
