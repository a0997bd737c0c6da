"""Apply circuit breakers and quarantine in a worker: report failures, and hold back jobs that are blocked."""

import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import park_quarantined
from django_pgbroker.domain.failures.breakers import StoredBreaker, list_ignored_errors
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import AttemptResult, ClaimedJob, Suspensions
from django_pgbroker.domain.states import FAILURES, Outcome, OutcomeCause
from django_pgbroker.registry import choose_timeout_limit
from django_pgbroker.runtime.db.notifier import notify_breakers
from django_pgbroker.runtime.declarations import list_declared_breakers
from django_pgbroker.runtime.hold_logging import log_quarantined
from django_pgbroker.store.failures.breakers import Counts, declare_breakers, record_breaker_counts
from django_pgbroker.store.failures.quarantine import count_crashes
from django_pgbroker.worker.claims import InFlightJobs, release_matching
from django_pgbroker.worker.pools.base import Pools
from django_pgbroker.worker.session import Session

#: Successes are saved after at most this fraction of the shortest breaker window.
_MAX_DELAY_FRACTION = 0.25

#: Retry delay when another session has locked the breaker.
_COUNTS_RETRY_SECONDS = 0.05

#: Retry delay when another session has locked the job type.
_CRASHES_RETRY_SECONDS = 1.0

#: How often the worker declares its breakers again, and how soon it does so if one is locked or missing.
_RENEWAL_SECONDS = 3600.0
_RENEWAL_RETRY_SECONDS = 5.0


class BreakerState:
    """The queues, job types and errors that are blocked, as of this worker's last heartbeat.

    The lease keeper calls ``record``, the main thread calls ``adopt``, and any thread can read. The claim statement
    checks the breakers itself, so only claims made before an update are held back.
    """

    def __init__(self) -> None:
        self._latest = Suspensions()
        #: The state in effect and the highest token that it applies to. One tuple, so that updates are atomic.
        self._adopted: tuple[Suspensions, int] = (Suspensions(), 0)

    def record(self, suspensions: Suspensions) -> bool:
        """Store the state that a heartbeat returned. Return whether it differs from the state in effect."""
        self._latest = suspensions
        return self.has_update

    @property
    def has_update(self) -> bool:
        return self._latest != self._adopted[0]

    def adopt(self, highest_token: int) -> None:
        """Put the latest state into effect for claims with fencing tokens up to ``highest_token``."""
        self._adopted = (self._latest, highest_token)

    def mark_open(self, breakers: Iterable[StoredBreaker]) -> None:
        """Record breakers that this worker just opened. They have no probe job yet."""
        for breaker in breakers:
            queues = frozenset() if breaker.queue_id is None else frozenset({breaker.queue_id})
            self._latest = self._latest._replace(
                suspended_types=self._latest.suspended_types.union(breaker.job_type_ids),
                suspended_queues=self._latest.suspended_queues | queues,
                probes=frozenset(),
            )

    def may_begin(self, claim: ClaimedJob) -> bool:
        suspensions, highest_token = self._adopted
        if not (suspensions.suspended_types or suspensions.suspended_queues) or claim.lease_token > highest_token:
            return True
        is_suspended = (
            claim.job_type_id in suspensions.suspended_types or claim.queue_id in suspensions.suspended_queues
        )
        return not is_suspended or claim.id in suspensions.probes

    def list_muted(self) -> frozenset[int]:
        return self._latest.muted

    def is_muted(self, fingerprint: int) -> bool:
        return fingerprint in self._latest.muted

    def divert(self, results: list[AttemptResult], identify: Callable[[int, int], JobIdentity]) -> list[AttemptResult]:
        """Park jobs that would be retried after a quarantined error."""
        quarantined = self._latest.quarantined
        return [_park(result, quarantined, identify) for result in results] if quarantined else results


def _park(
    result: AttemptResult, quarantined: frozenset[int], identify: Callable[[int, int], JobIdentity]
) -> AttemptResult:
    parked = park_quarantined(result, quarantined)
    if parked is not result:
        log_quarantined(
            parked.reason or "", about=identify(result.job_id, result.lease_token), token=result.lease_token
        )
    return parked


class BreakerCounts:
    """Successes and failures per breaker that are not saved yet. A failure is due at once. Main thread only."""

    def __init__(self, breakers: Sequence[StoredBreaker]) -> None:
        self._breakers = {breaker.id: breaker for breaker in breakers}
        self._pausing = {each.name for each in list_declared_breakers() if each.rules.pause_on_retry_after}
        self._by_type: dict[int, list[int]] = defaultdict(list)
        self._by_queue: dict[int, list[int]] = defaultdict(list)
        for breaker in breakers:
            for type_id in breaker.job_type_ids:
                self._by_type[type_id].append(breaker.id)
            if breaker.queue_id is not None:
                self._by_queue[breaker.queue_id].append(breaker.id)
        self._max_delay = min((breaker.window_seconds for breaker in breakers), default=0.0) * _MAX_DELAY_FRACTION
        self._waiting: dict[int, Counts] = {}
        self._due_at = float("inf")

    def __getitem__(self, breaker_id: int) -> StoredBreaker:
        return self._breakers[breaker_id]

    @property
    def is_due(self) -> bool:
        return bool(self._waiting) and time.monotonic() >= self._due_at

    def count(
        self,
        finished: Iterable[tuple[AttemptResult, ClaimedJob]],
        is_late: Callable[[AttemptResult, ClaimedJob], bool] = lambda _result, _claim: False,
    ) -> None:
        """Count accepted outcomes. Released, snoozed and cancelled jobs are neither successes nor failures.

        Neither is an error that pauses the breaker, or ``open_for`` would replace the server's delay.
        """
        if not self._breakers:
            return
        for result, claim in finished:
            is_failure = result.outcome in FAILURES and result.cause is not OutcomeCause.REFUSED_REPEAT
            is_counted = result.outcome is Outcome.COMPLETED or (is_failure and not is_late(result, claim))
            if not (is_counted or result.pause_seconds):
                continue
            for breaker_id in (*self._by_type.get(claim.job_type_id, ()), *self._by_queue.get(claim.queue_id, ())):
                name = self[breaker_id].name
                if result.pause_seconds and name in self._pausing:
                    self._add(breaker_id, Counts(0, 0, result.pause_seconds))
                    self._save_within(0.0)
                elif is_counted and not (result.error and result.error.error_class in list_ignored_errors(name)):
                    self._add(breaker_id, Counts(int(is_failure), int(not is_failure)))
                    self._save_within(0.0 if is_failure else self._max_delay)

    def take(self) -> dict[int, Counts]:
        taken, self._waiting, self._due_at = self._waiting, {}, float("inf")
        return taken

    def put_back(self, counts: dict[int, Counts]) -> None:
        for breaker_id, each in counts.items():
            self._add(breaker_id, each)
            self._save_within(_COUNTS_RETRY_SECONDS)

    def _add(self, breaker_id: int, more: Counts) -> None:
        failures, successes, pause = self._waiting.get(breaker_id, Counts(0, 0))
        self._waiting[breaker_id] = Counts(
            failures + more.failures, successes + more.successes, max(pause, more.pause_seconds)
        )

    def _save_within(self, seconds: float) -> None:
        self._due_at = min(self._due_at, time.monotonic() + seconds)


class BreakerReporter:
    """Save breaker counts and child process crashes, and release waiting jobs that become blocked. Main thread only."""

    def __init__(
        self,
        session: Session,
        state: BreakerState,
        pools: Pools,
        in_flight: InFlightJobs,
        request_heartbeat: Callable[[], None],
    ) -> None:
        self._session = session
        self._settings = session.options.settings
        self._state = state
        self._pools = pools
        self._in_flight = in_flight
        self._request_heartbeat = request_heartbeat
        self._counts = BreakerCounts(session.breakers)
        #: One job type name per crashed child process.
        self._crashes: list[str] = []
        self._crashes_due_at = 0.0
        self._renew_at = time.monotonic() + _RENEWAL_SECONDS

    def record_finished(self, finished: Sequence[tuple[AttemptResult, ClaimedJob]], stale: frozenset[int]) -> None:
        """Count the outcomes of a poll cycle, except those of the ``stale`` jobs, which were refused."""
        accepted = [(result, claim) for result, claim in finished if result.job_id not in stale] if stale else finished
        self._counts.count(accepted, self._is_late_failure)
        if self._settings.quarantine_type_after_deaths is not None:
            types = self._session.directory.job_types
            self._crashes += [
                types[claim.job_type_id].name
                for each, claim in accepted
                if each.outcome is Outcome.LOST
                and types[claim.job_type_id].can_be_quarantined
                and each.cause is not OutcomeCause.REFUSED_REPEAT
            ]

    def _is_late_failure(self, result: AttemptResult, claim: ClaimedJob) -> bool:
        """The default attempts are more than a breaker's default failures, so one bad job could open it alone."""
        limit = choose_timeout_limit(self._session.directory.job_types.get(claim.job_type_id), claim.max_attempts)
        return limit is not None and claim.attempt > limit

    def flush(self) -> None:
        """Save the counts that are due. After a ``psycopg.Error`` they are kept for the next call."""
        if time.monotonic() >= self._renew_at:
            self._renew()
        if self._counts.is_due:
            self._flush_counts()
        if self._crashes and time.monotonic() >= self._crashes_due_at:
            self._flush_crashes()

    def _renew(self) -> None:
        """Mark the declared breakers as in use, and recreate any that were deleted."""
        self._renew_at = time.monotonic() + _RENEWAL_SECONDS
        declared = list_declared_breakers()
        if not declared:
            return
        try:
            breakers = declare_breakers(self._session.gateway, declared)
        except psycopg.errors.LockNotAvailable:
            self._renew_at = time.monotonic() + _RENEWAL_RETRY_SECONDS
            return
        if breakers != self._session.breakers:
            self._session.breakers = breakers
            self._counts = BreakerCounts(breakers)

    def _flush_counts(self) -> None:
        counts = self._counts.take()
        try:
            updated = record_breaker_counts(self._session.gateway, counts)
        except BaseException:
            self._counts.put_back(counts)
            raise
        for each in updated:
            del counts[each.id]
        if counts:
            # The breaker is locked or deleted. A renewal recreates deleted breakers.
            self._counts.put_back(counts)
            self._renew_at = min(self._renew_at, time.monotonic() + _RENEWAL_RETRY_SECONDS)
        opened = [each for each in updated if each.is_opened]
        if opened:
            self._state.mark_open(self._counts[each.id] for each in opened)
            for each in opened:
                telemetry.warning("breaker.opened", f"Circuit breaker opened: {each.reason}.", breaker=each.name)
            self._notify_change()

    def _flush_crashes(self) -> None:
        """Run one statement per crash, so that simultaneous crashes all count."""
        threshold, window = self._settings.quarantine_type_after_deaths, self._settings.quarantine_window_seconds
        assert threshold is not None, "crashes are only recorded if there is a threshold"
        for job_type in tuple(self._crashes):
            crashes = count_crashes(self._session.gateway, [job_type], threshold, window)
            if job_type in crashes.skipped:
                self._crashes_due_at = time.monotonic() + _CRASHES_RETRY_SECONDS
                continue
            self._crashes.remove(job_type)
            for each in crashes.quarantined:
                message = (
                    "Quarantined the job type after "
                    f"{counted(each.deaths, 'child process crash', 'child process crashes')}. Run `manage.py "
                    f"pgbroker_types release {each.name}` to resume it."
                )
                telemetry.error("job_type.quarantined", message, job_type=each.name)
                self._notify_change()

    def _notify_change(self) -> None:
        notify_breakers(self._session.options.database)
        self._request_heartbeat()

    def adopt(self, found: Iterable[ClaimedJob]) -> None:
        """Put the latest state into effect and release blocked jobs. ``found`` are claims that no pool has yet."""
        if not self._state.has_update:
            return
        tokens = [claim.lease_token for claim in (*self._in_flight.claims, *found)]
        self._state.adopt(max(tokens, default=0))
        release_matching(self._pools, self._in_flight, lambda claim: not self._state.may_begin(claim))
