"""Choose where in the claim index a poll starts.

A poll normally scans from the head (the start) of the index. While a long transaction keeps vacuum from removing the
dead entries there, most polls start at a lower bound on ``claim_order`` instead. Jobs below the bound are claimed by ID
if the worker made them pending itself. The others are found by an occasional poll of the head, or by a ``Sweep`` once
that would take too long.
"""

import json
import math
from collections import deque
from collections.abc import Mapping
from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.claim import NO_LOWER_BOUND
from django_pgbroker.store.claim_bounds import MAX_SKIPPED, OrderRange, SkippedJobs

#: A slower claim means that dead entries have piled up at the head of the claim index.
_SLOW_SECONDS = 0.003

#: This many polls of the head in a row must be slow. A single one may just have waited for a CPU.
_SAMPLES = 3

#: One poll that takes longer than this is enough.
_CERTAIN_SECONDS = 0.5

#: While the head is slow: the minimum and maximum time between scans of it, and the share of time that they may take.
_HEAD_SECONDS = 1.0
_MAX_HEAD_SECONDS = 10.0
_HEAD_SHARE = 0.05

#: How far below the last claim a bounded poll starts, so that it finds jobs that commit a little late.
_MARGIN_SECONDS = 0.25

#: Sweeps replace polls of the head when one takes longer than the first value, until a sweep beats the second.
_START_SWEEPS_SECONDS = 0.05
_STOP_SWEEPS_SECONDS = 0.01

#: One step of a sweep should take this long, or longer if the sweep would otherwise need more steps than this.
_STEP_SECONDS = 0.005
_MAX_STEPS = 100

#: The widths of a sweep's first range, and of the range that it extends to the start of the index.
_FIRST_WIDTH_SECONDS = 1.0
_LAST_WIDTH_SECONDS = 86_400.0

#: The bounds move down after this many sweeps in a row have found most of the jobs.
_SKIPPED_SWEEPS = 2

#: With more known jobs below the bound, it is cheaper to move the bound down.
_MAX_KNOWN = 5_000

#: The key of the queue's own bound. The other keys are the IDs of a fair queue's tenants.
_QUEUE = "0"


class Start(NamedTuple):
    """Where one claim starts, as the parameters of ``claim_params()``, and the range to search before it."""

    lower_bound: float = NO_LOWER_BOUND
    tenant_bounds: str = "{}"
    job_ids: str = "{}"
    search: OrderRange | None = None

    @property
    def is_head(self) -> bool:
        return self.lower_bound == NO_LOWER_BOUND and self.tenant_bounds == "{}"


class Reach(NamedTuple):
    """How far a poll got.

    Args:
        orders: The ``claim_order`` that it reached, as in ``PollStatus.first_orders``.
        found: The number of jobs that it locked.
        seconds: The time that the claim took, apart from locking those jobs.
        is_urgent: Whether its last job had a positive priority.
    """

    orders: Mapping[str, float | None]
    found: int
    seconds: float
    is_urgent: bool


class Sweep:
    """One pass over the index from ``top`` down, in short steps that each travel with a poll."""

    def __init__(self, top: float, expected_seconds: float) -> None:
        self.seconds = 0.0
        self.found = 0
        self._step_seconds = max(_STEP_SECONDS, expected_seconds / _MAX_STEPS)
        self._position = top
        self._ends_at = math.inf
        self._width = _FIRST_WIDTH_SECONDS

    @property
    def is_done(self) -> bool:
        return self._ends_at == -math.inf

    @property
    def next_range(self) -> OrderRange:
        return OrderRange(
            self._position - self._width if self._width < _LAST_WIDTH_SECONDS else -math.inf, self._ends_at
        )

    def learn(self, skipped: SkippedJobs) -> None:
        """Move past ``next_range``, and size the following range by the time that it took."""
        self._position = self._ends_at = self.next_range.starts_at
        self._width *= min(max(self._step_seconds / max(skipped.seconds, 1e-6), 0.5), 2)
        self._width = max(self._width, _FIRST_WIDTH_SECONDS)
        self.seconds += skipped.seconds
        self.found += skipped.jobs


class ClaimBounds:
    """The lower bounds of one poller's claims. Bounds are epoch seconds, and ``now`` is monotonic."""

    def __init__(self) -> None:
        #: Pending jobs that may be below their bound.
        self.job_ids: set[int] = set()
        self._claimed_to: dict[str, float] = {}
        self._costs: deque[float] = deque(maxlen=_SAMPLES)
        self._fair_costs: deque[float] = deque(maxlen=_SAMPLES)
        self._head_at = 0.0
        self._follows_urgent_jobs = False
        self._found_since_sweep = 0
        self._mostly_skipped = 0
        self._needs_head = False
        self._sweep: Sweep | None = None
        self._sweep_seconds = 0.0

    @property
    def is_slow(self) -> bool:
        """Whether to use bounds. In a fair queue they cost a probe per tenant, so the head must cost more than that."""
        bounded_seconds = min(self._fair_costs) if len(self._fair_costs) == _SAMPLES else 0
        return len(self._costs) == _SAMPLES and min(self._costs) > max(_SLOW_SECONDS, bounded_seconds)

    @property
    def uses_sweeps(self) -> bool:
        return self.is_slow and self._sweep_seconds > _STOP_SWEEPS_SECONDS

    @property
    def next_check_at(self) -> float:
        """When to poll again after a bounded poll, at the latest."""
        if self._sweep or self._needs_head:
            return -math.inf
        return math.inf if self.uses_sweeps else self._head_at + _HEAD_SECONDS

    def choose(self, now: float, *, is_idle: bool, may_have_older_jobs: bool) -> Start:
        """Return the start of the next poll.

        ``is_idle`` means that the last poll found nothing, and ``may_have_older_jobs`` refers to jobs below the bound.
        """
        is_idle = is_idle and not self.uses_sweeps
        is_due = not self._sweep and self._is_head_due(now, is_idle=is_idle, may_have_older_jobs=may_have_older_jobs)
        needs_head = self._needs_head or len(self.job_ids) > _MAX_KNOWN or not (self.is_slow and self._claimed_to)
        if is_due or needs_head:
            self._head_at = now
            if needs_head or not self.uses_sweeps:
                self._sweep, self._needs_head = None, False
                return Start()
            self._sweep = Sweep(max(self._claimed_to.values()), self._sweep_seconds)
        bounds = {tenant: order - _MARGIN_SECONDS for tenant, order in self._claimed_to.items()}
        lower_bound = bounds.pop(_QUEUE, NO_LOWER_BOUND)
        search = self._sweep.next_range if self._sweep else None
        return Start(lower_bound, json.dumps(bounds), array_of_integers(self.job_ids), search)

    def _is_head_due(self, now: float, *, is_idle: bool, may_have_older_jobs: bool) -> bool:
        if not self.is_slow:
            return True
        passed = now - self._head_at
        fair_seconds = (self._sweep_seconds or self._costs[-1]) / _HEAD_SHARE
        if is_idle:
            return passed >= (min(fair_seconds, _HEAD_SECONDS) if may_have_older_jobs else _HEAD_SECONDS)
        return passed >= min(max(_HEAD_SECONDS, fair_seconds), _MAX_HEAD_SECONDS)

    def learn(self, start: Start, reach: Reach) -> None:
        """Record the result of a poll that began at ``start``."""
        orders = {tenant: order for tenant, order in reach.orders.items() if order is not None}
        self._found_since_sweep += reach.found
        if reach.found and (start.is_head or not reach.is_urgent):
            self._follows_urgent_jobs = reach.is_urgent
        if start.is_head:
            self._costs.extend([reach.seconds] * (_SAMPLES if reach.seconds > _CERTAIN_SECONDS else 1))
            self._sweep_seconds = reach.seconds if reach.seconds > _START_SWEEPS_SECONDS else 0.0
            self._found_since_sweep = self._mostly_skipped = 0
        elif start.tenant_bounds != "{}":
            self._fair_costs.append(reach.seconds)
        if not reach.found:
            self._skip_to(orders.get(_QUEUE))
        elif start.is_head:
            # The bounds can also move down: after a batch of urgent jobs, the next poll continues from them.
            self._claimed_to = orders
        else:
            for tenant, order in orders.items():
                self._claimed_to[tenant] = max(self._claimed_to.get(tenant, order), order)

    def learn_check(self, seconds: float) -> None:
        """A check reads the head too. If it is fast, then any slow claims before it only met a busy server."""
        if seconds < _SLOW_SECONDS / 3:
            self._costs.clear()

    def _skip_to(self, present: float | None) -> None:
        """After an empty poll, skip the entries that other pollers have left. New urgent jobs sort before them."""
        if present is not None and not self._follows_urgent_jobs:
            later = {tenant: order for tenant, order in self._claimed_to.items() if order > present}
            self._claimed_to = {_QUEUE: present, **later}

    def learn_search(self, skipped: SkippedJobs) -> None:
        """Record a step of the sweep. Poll the head if it is fast again, or to move the bounds down to the jobs."""
        if (sweep := self._sweep) is None:
            return
        sweep.learn(skipped)
        self._needs_head = skipped.jobs >= MAX_SKIPPED
        if sweep.is_done:
            self._mostly_skipped = self._mostly_skipped + 1 if 2 * sweep.found > self._found_since_sweep else 0
            self._needs_head |= sweep.seconds <= _STOP_SWEEPS_SECONDS or self._mostly_skipped >= _SKIPPED_SWEEPS
            self._sweep, self._sweep_seconds, self._found_since_sweep = None, sweep.seconds, 0
