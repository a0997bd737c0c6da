"""Decide when the next poll cycle starts. Each cycle costs a commit, so outcomes wait for each other where they can."""

import math
import time
from collections import deque
from collections.abc import Sequence

from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import Outcome
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.runtime.db.notifier import is_notification_waiting
from django_pgbroker.worker.cycle import CycleReport
from django_pgbroker.worker.fetching.fetcher import Dispatcher
from django_pgbroker.worker.session import Session
from django_pgbroker.worker.state import Wake, WorkerState

#: The retry delay for locked job rows. Most are free within milliseconds, but a lock can last for hours.
_FIRST_BUSY_SECONDS = 0.005
_MAX_BUSY_SECONDS = 0.5

#: The longest that the main thread sleeps.
_CHECK_SECONDS = 1.0

#: How often to check whether the code of a withheld outcome has ended.
_WITHHELD_SECONDS = 0.1

#: Finished atomic jobs are counted within this time.
_COUNT_SECONDS = 0.05

#: While its backlog lasts at least twice this long, a worker collects successes for this long before it commits them.
_COLLECT_SECONDS = 0.02

#: After this many notifications at shorter intervals on average, successes wait this long for the next one. They then
#: share a commit with its claim.
_STEADY_NOTIFICATIONS = 8
_SHARE_SECONDS = 0.02


class Pacer:
    """Used by the main thread."""

    def __init__(self, session: Session, state: WorkerState, dispatcher: Dispatcher) -> None:
        self._session = session
        self._state = state
        self._dispatcher = dispatcher
        self._last_cycle_at = time.monotonic()
        self._notified_at = deque([-math.inf], maxlen=_STEADY_NOTIFICATIONS)
        self._backoff = BackoffTimer(_FIRST_BUSY_SECONDS, _MAX_BUSY_SECONDS)
        self._busy_seconds = _FIRST_BUSY_SECONDS
        #: Whether the last cycle found the row of a finished job locked.
        self.is_busy = False
        #: The queues in which the last completed jobs unblocked others. The next ones probably will too.
        self.unblocked_queues: frozenset[str] = frozenset()

    @property
    def is_count_due(self) -> bool:
        """Whether finished atomic jobs need a poll cycle of their own. Its commit competes with theirs."""
        return self._state.in_flight.has_recorded and time.monotonic() - self._last_cycle_at > _COUNT_SECONDS

    def record_cycle(self, report: CycleReport) -> None:
        self._last_cycle_at = time.monotonic()
        self.is_busy = bool(report.acknowledged.busy)
        if not self.is_busy:
            self._backoff.reset()
        self._busy_seconds = self._backoff.next_seconds() if self.is_busy else _FIRST_BUSY_SECONDS
        if report.unblocked_queues is not None:
            self.unblocked_queues = report.unblocked_queues

    def stop_sharing_commits(self) -> None:
        """Call this when other jobs wait for acknowledgements."""
        self._notified_at.extend([-math.inf] * _STEADY_NOTIFICATIONS)

    def wait(
        self, *, has_claims: bool, may_claim: bool, deadlines: Sequence[float | None]
    ) -> tuple[list[AttemptResult], list[Wake]]:
        """Block until a cycle is due, and return the outcomes and wakes that arrived.

        Args:
            has_claims: Whether the claims of the last cycle still have to be dispatched.
            deadlines: The seconds until the worker has other things to do.
        """
        results, wakes = self._state.receive(0.0 if has_claims else self._idle_seconds(may_claim, deadlines))
        if seconds := self._collect_seconds(results):
            time.sleep(seconds)
            more_results, more_wakes = self._state.receive(0)
            results, wakes = results + more_results, wakes + more_wakes
        elif results and not wakes:
            wakes = self._wait_for_next_claim(results, has_claims)
        if any(wake.queue in self._session.directory.queues.values() for wake in wakes):
            self._notified_at.append(time.monotonic())
        return results, wakes

    def _idle_seconds(self, may_claim: bool, deadlines: Sequence[float | None]) -> float:
        if self._state.breakers.has_update:
            return 0.0
        if self._state.in_flight.has_results:
            return self._busy_seconds
        now, check = time.monotonic(), min(_CHECK_SECONDS, self._session.options.settings.heartbeat_seconds / 4)
        if self._state.in_flight.withheld_ids:
            check = _WITHHELD_SECONDS
        return min(
            _COUNT_SECONDS if self._state.in_flight.has_recorded else check,
            self._dispatcher.seconds_to_stall(now),
            self._dispatcher.seconds_to_next_claim(now) if may_claim else math.inf,
            *(seconds for seconds in deadlines if seconds is not None),
        )

    def _collect_seconds(self, results: Sequence[AttemptResult]) -> float:
        """Return how long to wait for more outcomes. A poll cycle for each would cost as much as a short job."""
        seconds = self._last_cycle_at + _COLLECT_SECONDS - time.monotonic()
        if seconds <= 0 or not results:
            return 0.0
        is_busy = self._dispatcher.is_busy_for(2 * _COLLECT_SECONDS)
        return seconds if is_busy and all(each.outcome is Outcome.COMPLETED for each in results) else 0.0

    def _wait_for_next_claim(self, results: list[AttemptResult], has_claims: bool) -> list[Wake]:
        """Collect more ``results`` while a notification is likely to come soon, and return the wakes that arrived."""
        now = time.monotonic()
        until = now + self._dispatcher.seconds_to_next_poll(now)
        if until <= now:
            return []
        # A handler's own job needn't wait for the notifier's rate limit.
        queues = self._session.directory.queues.values()
        wakes = [Wake(name) for name in queues if is_notification_waiting(self._session.options.database, name)]
        if has_claims or now - self._notified_at[0] > _STEADY_NOTIFICATIONS * _SHARE_SECONDS:
            return wakes
        until = min(until, now + _SHARE_SECONDS)
        while not wakes and self._can_delay(results) and (seconds := until - time.monotonic()) > 0:
            more_results, wakes = self._state.receive(seconds)
            results += more_results
        return wakes

    def _can_delay(self, results: Sequence[AttemptResult]) -> bool:
        """Return whether all outcomes are successes that no limit, sequence or run group is waiting for."""
        if self.unblocked_queues or self._state.stopping.drain.is_set() or self._state.breakers.has_update:
            return False
        for result in results:
            claim = self._state.in_flight.find(result.job_id)
            if result.outcome is not Outcome.COMPLETED or not claim or claim.key_ids or claim.run_group_id:
                return False
        return True
