"""Count what the jobs of one worker come to, for the breakers that guard them; told to the database now and then."""

import time
from collections import defaultdict
from collections.abc import Iterable, Sequence

from django_pgbroker.domain.failures.breakers import StoredBreaker
from django_pgbroker.domain.records import ClaimedJob, Verdict
from django_pgbroker.domain.states import Outcome
from django_pgbroker.store.failures.breakers import Counts

_FAILURES = frozenset({Outcome.FAILED, Outcome.TIMED_OUT, Outcome.LOST})

#: Successes alone wait for this part of the shortest window at most.
_PATIENCE = 0.25

#: Where another session holds the breaker, it is told again after this long.
_AGAIN_SECONDS = 0.05


class BreakerCounts:
    """Kept by the main thread. Failures are told with the next turn, successes when there is time.

    Args:
        breakers: all that exist, with the ids of what they guard.
    """

    def __init__(self, breakers: Sequence[StoredBreaker]) -> None:
        self._breakers = {breaker.id: breaker for breaker in breakers}
        self._by_type: dict[int, list[int]] = defaultdict(list)
        self._by_queue: dict[int, list[int]] = defaultdict(list)
        for breaker in breakers:
            for type_id in breaker.job_type_ids:
                self._by_type[type_id].append(breaker.id)
            if breaker.queue_id is not None:
                self._by_queue[breaker.queue_id].append(breaker.id)
        self._patience = min((breaker.window_seconds for breaker in breakers), default=0.0) * _PATIENCE
        self._waiting: dict[int, Counts] = {}
        self._due_at = float("inf")

    def __getitem__(self, breaker_id: int) -> StoredBreaker:
        """The breaker of this id."""
        return self._breakers[breaker_id]

    @property
    def is_due(self) -> bool:
        """Whether it is time to tell the database."""
        return bool(self._waiting) and time.monotonic() >= self._due_at

    def count(self, ended: Iterable[tuple[Verdict, ClaimedJob]]) -> None:
        """Add verdicts that the database has accepted; what was handed back, snoozed or cancelled is neither."""
        if not self._breakers:
            return
        for verdict, claim in ended:
            is_failure = verdict.outcome in _FAILURES
            if not (is_failure or verdict.outcome is Outcome.COMPLETED):
                continue
            for breaker_id in (*self._by_type.get(claim.job_type_id, ()), *self._by_queue.get(claim.queue_id, ())):
                self._add(breaker_id, Counts(int(is_failure), int(not is_failure)))
                self._expect(0.0 if is_failure else self._patience)

    def take(self) -> dict[int, Counts]:
        """All that waits; nothing waits any more."""
        taken, self._waiting, self._due_at = self._waiting, {}, float("inf")
        return taken

    def put_back(self, counts: dict[int, Counts]) -> None:
        """What could not be told waits again."""
        for breaker_id, each in counts.items():
            self._add(breaker_id, each)
            self._expect(_AGAIN_SECONDS)

    def _add(self, breaker_id: int, more: Counts) -> None:
        failures, successes = self._waiting.get(breaker_id, (0, 0))
        self._waiting[breaker_id] = Counts(failures + more.failures, successes + more.successes)

    def _expect(self, seconds: float) -> None:
        self._due_at = min(self._due_at, time.monotonic() + seconds)
