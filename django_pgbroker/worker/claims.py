"""Track a worker's in-flight jobs from their claim until their outcome is recorded."""

import time
from collections.abc import Callable, Collection, Container, Iterable
from dataclasses import dataclass, field

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import release
from django_pgbroker.domain.batches import SMALL_BYTES, split_by_bytes
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import AckReport, AttemptResult, ClaimedJob
from django_pgbroker.domain.states import Outcome
from django_pgbroker.worker.handlers.link import Directory
from django_pgbroker.worker.large_values import LargeValues
from django_pgbroker.worker.pools.base import Pool, Pools

#: An interrupted call needs a moment to end, which isn't worth a log message.
_REPORT_SECONDS = 1.0


@dataclass
class _Withheld:
    result: AttemptResult
    since: float = field(default_factory=time.monotonic)
    is_reported: bool = False


class InFlightJobs:
    """The claims that a worker holds and renews, and the outcomes that wait for a poll cycle.

    Only the main thread changes this object, except that the lease keeper calls ``mark_lost`` and the pools add to
    ``large_results``.

    Recording an outcome frees the job's concurrency limits and sequence. So it is withheld, and the lease renewed,
    while ``list_lingering`` says that the job's code still runs. Such a claim occupies no slot.
    """

    def __init__(self) -> None:
        self.directory = Directory({}, {})
        self._claims: dict[int, ClaimedJob] = {}
        self.list_lingering: Callable[[], Container[int]] = frozenset
        #: By job ID.
        self._withheld: dict[int, _Withheld] = {}
        self._waiting: list[AttemptResult] = []
        self._in_cycle: list[AttemptResult] = []
        self._in_cycle_tokens: frozenset[int] = frozenset()
        #: The number of claims that were replaced while their outcome is in the current poll cycle.
        self._replaced_in_cycle = 0
        #: Atomic jobs acknowledge themselves, so the next poll cycle only counts them.
        self._recorded: list[tuple[AttemptResult, ClaimedJob]] = []
        self._lost: set[int] = set()
        self._has_interruptions = False
        self._has_held_keys = False
        #: Replaced claims whose handlers are still running.
        self._replaced_claims: dict[int, ClaimedJob] = {}
        #: Outcomes that were dropped without a poll cycle, kept for ``on_lost`` hooks.
        self._refused: list[tuple[AttemptResult, ClaimedJob]] = []
        self.large_arguments = LargeValues(self.find)
        self.large_results = LargeValues(self.find)

    def __len__(self) -> int:
        """Count the ``open_claims``."""
        return len(self._claims) - len(self._in_cycle) + self._replaced_in_cycle - len(self._withheld)

    @property
    def withheld_ids(self) -> Collection[int]:
        return self._withheld.keys()

    @property
    def is_idle(self) -> bool:
        """Whether only withheld outcomes are left, if any."""
        return len(self._claims) == len(self._withheld) and not (self._waiting or self._recorded)

    @property
    def is_empty(self) -> bool:
        return not (self._claims or self._waiting or self._recorded)

    @property
    def has_results(self) -> bool:
        return bool(self._waiting)

    @property
    def has_recorded(self) -> bool:
        return bool(self._recorded)

    def take_recorded(self) -> list[tuple[AttemptResult, ClaimedJob]]:
        """Remove and return the atomic jobs that have committed and are not counted yet."""
        recorded, self._recorded = self._recorded, []
        return recorded

    def key_holders(self, results: Iterable[AttemptResult]) -> list[ClaimedJob]:
        """Return the finished claims that hold limit or sequence keys, including those of uncounted atomic jobs."""
        if not self._has_held_keys:
            return []
        claims = [*(self._claims.get(result.job_id) for result in results), *(claim for _, claim in self._recorded)]
        return [claim for claim in claims if claim and claim.key_ids]

    def put_back_recorded(self, recorded: list[tuple[AttemptResult, ClaimedJob]]) -> None:
        self._recorded = recorded + self._recorded

    @property
    def claims(self) -> list[ClaimedJob]:
        """All claims. Safe to read from any thread."""
        return list(self._claims.values())

    @property
    def open_claims(self) -> list[ClaimedJob]:
        """The claims whose outcome is neither withheld nor in the current poll cycle. Main thread only."""
        tokens, withheld = self._in_cycle_tokens, self._withheld
        return [each for each in self._claims.values() if each.lease_token not in tokens and each.id not in withheld]

    def find(self, job_id: int) -> ClaimedJob | None:
        return self._claims.get(job_id)

    def can_repeat(self, claim: ClaimedJob) -> bool:
        """Return whether the job would run again after an interruption."""
        return not self.directory.job_types[claim.job_type_id].at_most_once

    def identify(self, job_id: int, lease_token: int) -> JobIdentity:
        """Return the log fields of a claim, even if a newer claim has replaced it."""
        claim = self._replaced_claims.get(lease_token) or self._claims.get(job_id)
        return self.directory.identify(claim) if claim else JobIdentity.unknown(job_id, self.directory.worker_id)

    @property
    def results(self) -> list[AttemptResult]:
        return self._waiting

    @property
    def unrecorded(self) -> list[AttemptResult]:
        """The outcomes that are waiting or in the current poll cycle. Safe to read from any thread."""
        return [*self._waiting, *self._in_cycle]

    def add(self, claims: Iterable[ClaimedJob]) -> None:
        """Track new claims. If the worker claims a job again after losing its lease, the new claim replaces the old."""
        for claim in claims:
            if lost := self._claims.get(claim.id):
                self._replace_claim(lost)
            self._claims[claim.id] = claim
            if claim.key_ids:
                self._has_held_keys = True

    def add_arguments(self, claims: Iterable[ClaimedJob]) -> None:
        """Replace tracked claims by their copies from ``load_large_arguments()``."""
        for claim in claims:
            self._claims[claim.id] = claim
            if (size := len(claim.arguments or "")) > SMALL_BYTES:
                self.large_arguments.add(claim.id, claim.lease_token, size)

    def _replace_claim(self, lost: ClaimedJob) -> None:
        self._replaced_in_cycle += lost.lease_token in self._in_cycle_tokens
        if withheld := self._withheld.pop(lost.id, None):
            self._waiting.append(withheld.result)
        outcomes = [result for result in self._waiting if result.job_id == lost.id]
        self._replaced_claims[lost.lease_token] = lost
        if outcomes:
            self._waiting = [result for result in self._waiting if result.job_id != lost.id]
            self._refuse(outcomes)
        else:
            self._lost.add(lost.lease_token)

    def take_refused(self) -> list[tuple[AttemptResult, ClaimedJob]]:
        """Remove and return the outcomes of replaced claims."""
        refused, self._refused = self._refused, []
        return refused

    def _refuse(self, results: Iterable[AttemptResult]) -> None:
        for result in results:
            if result.outcome is not Outcome.RELEASED:
                consequence = f"Its outcome ({result.outcome.label}) was not recorded."
                self._log_lost(result.job_id, result.lease_token, consequence)
            if claim := self._replaced_claims.pop(result.lease_token, None):
                self._refused.append((result, claim))

    def accept(self, results: Iterable[AttemptResult]) -> None:
        """Queue outcomes for the next poll cycle. Outcomes of claims that are no longer held are refused."""
        lingering = self.list_lingering() if self._has_held_keys else ()
        for result in results:
            claim = self._claims.get(result.job_id)
            if claim is None or claim.lease_token != result.lease_token:
                self._lost.discard(result.lease_token)
                self._refuse([result])
                continue
            if result.is_recorded:
                self._lost.discard(result.lease_token)
                self._recorded.append((result, self._claims.pop(result.job_id)))
                continue
            if self._has_interruptions:
                # The handler's own outcome replaces an interruption that is not recorded yet.
                self._waiting = [waiting for waiting in self._waiting if waiting.job_id != result.job_id]
            if claim.key_ids and result.lease_token in lingering:
                self._withheld[result.job_id] = _Withheld(result)
            else:
                self._waiting.append(result)

    def check_withheld(self, *, gives_up: bool = False) -> None:
        """Queue the withheld outcomes whose code has ended, or all with ``gives_up``. Report the others once."""
        if not self._withheld:
            return
        lingering = () if gives_up else self.list_lingering()
        for job_id, withheld in list(self._withheld.items()):
            token = withheld.result.lease_token
            if token not in lingering or token in self._lost:
                self._waiting.append(self._withheld.pop(job_id).result)
            elif not withheld.is_reported and time.monotonic() - withheld.since >= _REPORT_SECONDS:
                withheld.is_reported = True
                message = (
                    "The attempt is over, but its code is still running. The job keeps its concurrency limits and "
                    "sequence until that code ends, or until you stop this worker."
                )
                telemetry.error("handler.holds_limit", message, about=self.identify(job_id, token), token=token)

    def interrupt(self, results: Collection[AttemptResult]) -> None:
        """Queue interruptions for claims that have no outcome yet."""
        self._waiting += results
        self._has_interruptions = self._has_interruptions or bool(results)

    def without_result(self) -> list[ClaimedJob]:
        """Return the claims that are waiting or running."""
        finished = {result.job_id for result in self._waiting} | self._withheld.keys()
        return [claim for claim in self._claims.values() if claim.id not in finished]

    def begin_cycle(self, limit: int) -> list[AttemptResult]:
        """Take up to ``limit`` outcomes and one batch of bytes. Follow with ``end_cycle`` or ``abandon_cycle``."""
        if self._has_large_values and self._waiting:
            limit = len(next(split_by_bytes(self._waiting[:limit], self._count_written_bytes)))
        self._in_cycle, self._waiting = self._waiting[:limit], self._waiting[limit:]
        self._in_cycle_tokens = frozenset([result.lease_token for result in self._in_cycle])
        return self._in_cycle

    @property
    def _has_large_values(self) -> bool:
        return bool(self.large_arguments or self.large_results)

    def _count_written_bytes(self, result: AttemptResult) -> int:
        """An acknowledgement also copies the job's arguments to the archive."""
        claim = self._claims.get(result.job_id)
        return len(result.result or "") + len((claim and claim.arguments) or "")

    def abandon_cycle(self) -> None:
        self._retry(self._in_cycle)
        self._clear_cycle()

    def _retry(self, results: Collection[AttemptResult], *, go_last: bool = False) -> None:
        """Put outcomes back in line, by default at its head. Refuse those whose claims were replaced."""
        self._refuse([result for result in results if not self._is_current(result)])
        current = [*filter(self._is_current, results)]
        self._waiting = self._waiting + current if go_last else current + self._waiting

    def _clear_cycle(self) -> None:
        self._in_cycle, self._in_cycle_tokens, self._replaced_in_cycle = [], frozenset(), 0

    def _is_current(self, result: AttemptResult) -> bool:
        claim = self._claims.get(result.job_id)
        return claim is not None and claim.lease_token == result.lease_token

    def end_cycle(self, report: AckReport) -> list[tuple[AttemptResult, ClaimedJob]]:
        """Drop and return the claims that were acknowledged or refused. Keep those whose rows were locked."""
        busy, stale = report
        done = [result for result in self._in_cycle if result.job_id not in busy] if busy else self._in_cycle
        if busy:
            # If they went first again, they could leave no room in a cycle for the others.
            self._retry([result for result in self._in_cycle if result.job_id in busy], go_last=True)
        if stale:
            self._refuse([result for result in done if result.job_id in stale])
        finished = [(result, self._claims.pop(result.job_id)) for result in done if self._is_current(result)]
        if self._replaced_claims:
            for result in done:  # They were recorded after all.
                self._replaced_claims.pop(result.lease_token, None)
        if self._lost:
            self._lost.difference_update(result.lease_token for result in done)
        self._clear_cycle()
        self._forget_sizes()
        return finished

    def _forget_sizes(self) -> None:
        self.large_arguments.forget_ended()
        self.large_results.forget_ended()

    def forget(self, job_ids: Collection[int]) -> None:
        """Drop claims whose outcomes are known to be recorded."""
        for result in self._waiting:
            if result.job_id in job_ids and self._is_current(result):
                del self._claims[result.job_id]
        self._waiting = [result for result in self._waiting if result.job_id not in job_ids]
        self._forget_sizes()

    def clear(self) -> None:
        """Drop everything. The jobs are reclaimed when their leases expire."""
        self._claims.clear()
        self._replaced_claims.clear()
        self._withheld.clear()
        self._waiting = []
        self._recorded = []

    def mark_lost(self, job_id: int, lease_token: int, *, is_certain: bool = True) -> None:
        """Mark a lease as lost, unless its claim has since been acknowledged or replaced.

        Nothing is logged without ``is_certain``: an atomic job may just have completed itself.
        """
        # Read in this order: the main thread drops an acknowledged claim before it clears the tokens.
        is_in_cycle = lease_token in self._in_cycle_tokens
        claim = self._claims.get(job_id)
        is_current = claim is not None and claim.lease_token == lease_token and not is_in_cycle
        if is_current and lease_token not in self._lost:
            self._lost.add(lease_token)
            if is_certain:
                self._log_lost(job_id, lease_token, "If the handler is still running, its outcome will be ignored.")

    def is_lost(self, lease_token: int) -> bool:
        return lease_token in self._lost

    def _log_lost(self, job_id: int, token: int, consequence: str) -> None:
        message = f"Lost the job's lease. {consequence}"
        telemetry.warning("lease.lost", message, about=self.identify(job_id, token), token=token)


def release_waiting(pools: Pools | Pool, in_flight: InFlightJobs) -> None:
    """Release the claims that have not started."""
    in_flight.accept([release(claim) for claim in pools.take_backlog()])


def release_matching(pools: Pools, in_flight: InFlightJobs, matches: Callable[[ClaimedJob], bool]) -> None:
    """Release the matching claims that have not started. The others keep their order."""
    for pool in pools:
        waiting = pool.take_backlog()
        in_flight.accept([release(claim) for claim in waiting if matches(claim)])
        pool.give([claim for claim in reversed(waiting) if not matches(claim)])
