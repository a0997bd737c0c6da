"""Track whether a queue's polls need the statements for limits or for fairness, which cost more than a plain claim."""

import math
import random
from collections.abc import Sequence

from django_pgbroker.domain.records import ClaimedJob, PollStatus
from django_pgbroker.store.claim import FairTurn

#: Polls admit jobs against their limits for this long after the last sign of such a job.
_ADMIT_SECONDS = 1.0

#: While polls park jobs, each scans this multiple of the number that the last poll parked, up to a maximum.
_SCAN_GROWTH = 4
_MAX_SCAN = 2_000

#: A poller that gathers chunks scans the maximum this often. The next jobs may each belong to another chunk.
_WIDE_SCAN_SECONDS = 1.0

#: Multiples of the golden ratio are spread most evenly between 0 and 1.
_PHASE_STEP = (math.sqrt(5) - 1) / 2


class LimitMode:
    """The state of one queue's limits and fairness, according to its last polls. Times are monotonic seconds."""

    def __init__(self, *, is_fair: bool) -> None:
        #: Whether the last poll left rate-limited jobs pending, because they are only claimed into a free slot.
        self.lacks_slots = False
        self._admits_until = -math.inf
        self._token_at = math.inf
        self._parked = 0
        self._wide_scan_at = -math.inf
        self._skipped_type_ids: frozenset[int] = frozenset()
        self._is_fair = is_fair
        self._turn = FairTurn(after_tenant=0, phase=random.random())  # noqa: S311 - no secret

    @property
    def has_seen_limited_jobs(self) -> bool:
        return self._admits_until > -math.inf

    @property
    def awaits_token(self) -> bool:
        return self._token_at < math.inf

    def expect_limited_jobs(self, now: float) -> None:
        self._admits_until = now + _ADMIT_SECONDS

    def admits(self, now: float) -> bool:
        return now < self._admits_until or now >= self._token_at or self.is_parking

    def keeps_prefetch_short(self, now: float) -> bool:
        """Return whether a prefetched job would hold a limit's slot, or make another tenant's job wait."""
        return self._is_fair or self.admits(now)

    def scan(self, batch: int, now: float, *, gathers_chunks: bool) -> int:
        """Return how many jobs to scan in order to claim ``batch``."""
        if gathers_chunks and self.admits(now) and now >= self._wide_scan_at:
            self._wide_scan_at = now + _WIDE_SCAN_SECONDS
            return max(batch, _MAX_SCAN)
        return max(batch, min(self._parked * _SCAN_GROWTH, _MAX_SCAN))

    def take_skipped_types(self) -> frozenset[int]:
        """Return the job types that one poll leaves out, so that other jobs need not wait until a backlog is parked."""
        skipped, self._skipped_type_ids = self._skipped_type_ids, frozenset()
        return skipped

    def next_turn(self) -> FairTurn | None:
        """Return the tenant and phase at which the next fair claim starts, or ``None`` if the queue is not fair."""
        if not self._is_fair:
            return None
        self._turn = self._turn._replace(phase=(self._turn.phase + _PHASE_STEP) % 1)
        return self._turn

    @property
    def is_parking(self) -> bool:
        """Whether the last poll that skipped no job types parked jobs, so that there may be more behind them."""
        return self._parked > 0

    def learn(self, status: PollStatus, claims: Sequence[ClaimedJob], now: float, *, has_skipped: bool) -> float:
        """Record the result of a poll, and return when a rate limit lets another of the queue's jobs start."""
        self._is_fair = status.is_fair
        self.lacks_slots = status.without_slot > 0
        if not has_skipped:
            self._parked = status.parked
            if status.parked > _MAX_SCAN / 2 and not status.is_fair:
                self._skipped_type_ids = status.parked_type_ids
        self._token_at = math.inf if status.token_seconds is None else now + status.token_seconds
        if status.limited:
            self.expect_limited_jobs(now)
        if status.is_fair and claims:
            after = self._turn.after_tenant
            _, last = max((claim.tenant_id <= after, claim.tenant_id) for claim in claims)
            self._turn = self._turn._replace(after_tenant=last)
        return self._token_at
