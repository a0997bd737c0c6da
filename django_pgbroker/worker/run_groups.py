"""After a turn: count what ended in run groups, and tell those who wait for what failed. For the worker's main thread.

Not in the turn, which many workers take at once: a short transaction of its own on the same connection. What it cannot
do, because others hold a group or a job, the duties do a second later.
"""

import time
from collections.abc import Iterable

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.domain.records import ClaimedJob, Verdict
from django_pgbroker.domain.states import JobState
from django_pgbroker.runtime.waiting_log import tell_held
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.group_fold import fold_groups
from django_pgbroker.store.workflows.settle import settle_through

#: While turns go on, this often: each look is some round trips that no job pays for by itself.
_PACE_SECONDS = 0.05

#: A group that is busy is tried again so often, first after this time and then after twice the time each; then it is
#: the duty's.
_RETRY_SECONDS = 0.01
_MOST_TRIES = 7

#: Edges of one transaction, and transactions that follow each other before the next turn.
_BATCH = 500
_ROUNDS = 4


class RunGroupUpdater:
    """What has ended since the last look. A worker whose jobs are in no group and do not fail never asks anything."""

    def __init__(self) -> None:
        self._groups: set[int] = set()
        self._jobs: set[int] = set()
        self._looked_at = 0.0
        self._tries = 0

    def note(self, ended: Iterable[tuple[Verdict, ClaimedJob]], untold: Iterable[int] = ()) -> None:
        """Take in what a turn has recorded.

        Args:
            ended: the verdicts.
            untold: completed jobs of whose dependants others held some.
        """
        was_empty = not (self._groups or self._jobs)
        self._jobs.update(untold)
        for verdict, claim in ended:
            if verdict.next_state < JobState.COMPLETED:
                continue
            if claim.run_group_id is not None:
                self._groups.add(claim.run_group_id)
            if verdict.next_state > JobState.COMPLETED:
                self._jobs.add(claim.id)
        if was_empty:
            # a worker with claims in hand has more urgent things to tell: what failed, and what a breaker bars
            self._looked_at = time.monotonic()

    @property
    def seconds_left(self) -> float | None:
        """When ``settle`` has something to do; None while there is nothing."""
        if not (self._groups or self._jobs):
            return None
        pause = _RETRY_SECONDS * 2.0 ** (self._tries - 1) if self._tries else _PACE_SECONDS
        return max(self._looked_at + pause - time.monotonic(), 0.0)

    def settle(self, gateway: Gateway, *, is_idle: bool) -> frozenset[str]:
        """Fold and settle if it is time; at once the first time when nothing else is to be done.

        Args:
            gateway: the connection of the turns, between two of them.
            is_idle: whether the worker holds nothing.

        Returns:
            The queues that have new pending jobs.

        Raises:
            psycopg.Error: the connection is lost; whatever else fails is told, and left to the duties.
        """
        left = self.seconds_left
        if left is None or (left > 0 and not (is_idle and not self._tries)):
            return frozenset()
        groups, jobs = self._groups, self._jobs
        self._groups, self._jobs = set(), set()
        try:
            woken, busy, cancelled = _settle(gateway, groups, jobs)
        except psycopg.Error as error:
            self._tries = 0
            if gateway.connection.closed:
                raise
            telemetry.warning(
                "group.not_settled",
                f"Could not update run groups. A maintenance task will update them. Error: {str(error).strip()}",
                groups=len(groups),
            )
            return frozenset()
        self._looked_at = time.monotonic()
        self._jobs |= cancelled
        self._tries = self._tries + 1 if busy else 0
        if self._tries < _MOST_TRIES:
            self._groups |= busy
        else:
            self._tries = 0
        return woken


def _settle(gateway: Gateway, groups: set[int], jobs: set[int]) -> tuple[frozenset[str], frozenset[int], set[int]]:
    """The queues that have work now, the groups that are to be tried again, and the jobs whose dependants are next."""
    woken: frozenset[str] = frozenset()
    left = frozenset(groups)
    for _ in range(_ROUNDS):
        with gateway.transaction():
            cancelled = settle_through(gateway, _BATCH, 1, jobs)
            folded = fold_groups(gateway, left | cancelled.group_ids)
            told = settle_through(gateway, _BATCH, 1, group_ids=folded.decided)
        tell_held(cancelled.holds + told.holds)
        woken |= cancelled.woken_queues | told.woken_queues
        jobs = set(cancelled.job_ids | told.job_ids)
        left = folded.busy | folded.unfinished | told.group_ids
        if not (jobs or folded.unfinished or told.group_ids):
            break
    return woken, left, jobs
