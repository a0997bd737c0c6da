"""Shut a worker down: decide when to recycle the process, and drain its jobs."""

import math
import os
import sys
import threading
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import interrupt
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.failures.no_retry import forbid_retry
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.stops import GRACE_PERIOD_OVER
from django_pgbroker.runtime.tracing import find_tracer
from django_pgbroker.worker.claims import release_waiting
from django_pgbroker.worker.handlers.events import log_outcome
from django_pgbroker.worker.leases import LeaseKeeper
from django_pgbroker.worker.pools.base import Pools
from django_pgbroker.worker.session import Session
from django_pgbroker.worker.state import WorkerState

with suppress(ImportError):  # Windows has no such module, and runs no worker.
    import resource

#: How long to wait for a row or the database after the drain ends. Then jobs are left to their leases.
_LAST_SECONDS = 2.0

#: The exit status of a worker that should be replaced at once.
RECYCLED = 4

#: The minimum time between two memory checks.
_CHECK_SECONDS = 1.0

#: There must be too many hung handlers for this long. The count includes threads that are still running a call
#: of a finished job, and these need a moment to exit.
HUNG_SECONDS = 5.0

_MEBIBYTE = 1_048_576


class Drain:
    """Release waiting jobs, and let running jobs finish. Main thread only.

    Only a process that must terminate interrupts its jobs, after a grace period of ``DRAIN_SECONDS``. It still waits
    for those that can't be repeated, unless it is aborted or can't renew their leases.
    """

    def __init__(self, session: Session, state: WorkerState, pools: Pools, keeper: LeaseKeeper) -> None:
        self._stopping = state.stopping
        self._in_flight = state.in_flight
        self._stops = state.stops
        self._pools = pools
        self._keeper = keeper
        self._seconds = session.options.settings.drain_seconds
        self._stop_seconds = min(session.options.settings.stop_grace_seconds, self._seconds)
        self._is_in_process = session.options.is_in_process
        self._is_celery = session.options.is_celery
        self._identify = session.directory.identify
        self._directory = session.directory
        self._has_begun = False
        #: When the grace period ends, and when the worker must exit.
        self._until: float | None = None
        self._exit_at = math.inf
        #: The IDs of the running jobs that the worker waits for beyond the grace period.
        self.awaited_ids: list[int] = []
        self._has_logged_wait = False
        #: Since when the worker has only waited for the code of withheld outcomes.
        self._idle_since: float | None = None
        #: Whether jobs were left for their leases to expire.
        self.has_unreleased_jobs = False

    @property
    def seconds_left(self) -> float | None:
        """The time that running jobs have left, or ``None`` before the grace period."""
        return None if self._until is None else max(self._until - time.monotonic(), 0.0)

    @property
    def is_over(self) -> bool:
        """Whether the worker must exit even if it still holds jobs."""
        return self._stopping.abort.is_set() or time.monotonic() >= self._exit_at

    @property
    def is_long_over(self) -> bool:
        """Whether the time for releasing jobs has run out too."""
        return time.monotonic() >= self._exit_at + _LAST_SECONDS

    def step(self, *, is_busy: bool) -> None:
        """Advance the drain. ``is_busy`` says whether the last poll cycle found a locked row."""
        until = self._keeper.stop_deadline if self._keeper.has_given_up else None
        if self._until is None:
            self._begin(until)
        release_waiting(self._pools, self._in_flight)
        if self._until is None:
            self._limit_withholding(math.inf if self._is_in_process else self._seconds)
            return
        now = time.monotonic()
        ends = [self._until, until, now if self._stopping.abort.is_set() else None]
        self._until = min(end for end in ends if end is not None)
        running = self._pools.running_ids()
        self._plan_exit(running, self._until)
        if self._stopping.abort.is_set():
            self._interrupt_running(running, "worker stopped immediately")
        elif now >= self._until and self.awaited_ids:
            self._stop_others(running)
        elif now >= self._until:
            self._interrupt_running(running, "worker stopped before the job finished")
        self._limit_withholding(0.0 if self._is_forced else self._stop_seconds)
        if is_busy and self.is_long_over:
            self.abandon_claims("its row is locked")

    def _begin(self, until: float | None) -> None:
        now, limit = time.monotonic(), ""
        if self._stopping.terminate.is_set() or self._stopping.abort.is_set():
            self._until = now + self._seconds if until is None else min(now + self._seconds, until)
            limit = "" if self._is_celery else f" up to {max(self._until - now, 0.0):.3g}s"
        elif self._has_begun:
            return
        self._has_begun = True
        telemetry.info("worker.draining", f"Shutting down. Waiting{limit} for running jobs.", held=len(self._in_flight))
        self._keeper.request_heartbeat()

    @property
    def _is_forced(self) -> bool:
        return self._stopping.abort.is_set() or self._keeper.has_given_up

    def _limit_withholding(self, seconds: float) -> None:
        """Wait ``seconds`` for handlers that were stopped but still hold limits. The exit then ends them."""
        if not self._in_flight.withheld_ids or self._in_flight.without_result():
            return
        now = time.monotonic()
        self._idle_since = self._idle_since or now
        if not self._is_forced:
            self._exit_at = max(self._exit_at, self._idle_since + seconds)
        self._in_flight.check_withheld(gives_up=now - self._idle_since >= seconds)

    def _plan_exit(self, running: set[int], until: float) -> None:
        claims = () if self._is_forced else self._in_flight.without_result()
        awaited = [claim.id for claim in claims if claim.id in running and not self._in_flight.can_repeat(claim)]
        now = time.monotonic()
        if awaited:
            self._exit_at = math.inf
        elif self._is_forced:
            self._exit_at = min(self._exit_at, max(until, now))
        elif self._exit_at == math.inf:
            # The last outcome gets a whole grace period to be recorded, for example during a failover.
            self._exit_at = now + self._seconds if self.awaited_ids else until
        self.awaited_ids = awaited

    def _stop_others(self, running: set[int]) -> None:
        """Release the jobs that can be repeated. The process stays, so their handlers must be stopped."""
        if not self._has_logged_wait:
            self._has_logged_wait = True
            message = "Still waiting for jobs that can't be repeated. A second signal makes them dead letters."
            telemetry.info("worker.draining", message, job_ids=self.awaited_ids)
        claims = [each for each in self._in_flight.without_result() if each.id in running]
        stopped = [each for each in claims if self._in_flight.can_repeat(each) and self._stop_handler(each)]
        self._in_flight.accept(self._interrupt_all(stopped, GRACE_PERIOD_OVER.reason))

    def _stop_handler(self, claim: ClaimedJob) -> bool:
        """Return ``False`` if the handler delivers its own outcome, or the timeout monitor does."""
        self._stops.add(claim.lease_token, GRACE_PERIOD_OVER)
        self._pools.interrupt(claim.lease_token, GRACE_PERIOD_OVER, is_last_call=True)
        return self._pools.abandon(claim.lease_token)

    def _interrupt_running(self, running: set[int], reason: str) -> None:
        claims = self._leave_out_unstarted(self._in_flight.without_result(), running)
        # A limit must not be freed while its handler runs. Celery's worker stops its own tasks.
        holders = [] if self._is_celery else [each for each in claims if each.key_ids and each.id in running]
        stopped = {each.id for each in holders if self._stop_handler(each)}
        results = self._interrupt_all(claims, reason)
        self._in_flight.accept([each for each in results if each.job_id in stopped])
        self._in_flight.interrupt([each for each in results if each.job_id not in stopped])

    def _interrupt_all(self, running: list[ClaimedJob], reason: str) -> list[AttemptResult]:
        for claim in running:
            telemetry.warning(
                "job.interrupted", f"Job interrupted: {reason}.", about=self._identify(claim), token=claim.lease_token
            )
        results = [self._interrupt(claim, reason) for claim in running]
        for claim, result in zip(running, results, strict=True):
            if result.next_state is JobState.DEAD:
                log_outcome(self._identify(claim), claim, result)
                if tracer := find_tracer():
                    tracer.end_unfinished(claim, self._identify, result)
        return results

    def _interrupt(self, claim: ClaimedJob, reason: str) -> AttemptResult:
        job_type = self._directory.job_types[claim.job_type_id]
        return forbid_retry(interrupt(claim, reason, job_type.max_interruptions), job_type)

    def _leave_out_unstarted(self, claims: list[ClaimedJob], running: set[int]) -> list[ClaimedJob]:
        """Return the claims to interrupt. An at-most-once job that isn't running gets time to deliver its own outcome.

        It has just finished, or it is waiting inside a child process. A child that is stuck in C code can't return such
        a job, so the children are killed, which shows that it never started.
        """
        kept = [each for each in claims if each.id in running or self._in_flight.can_repeat(each)]
        if len(kept) == len(claims) or self.is_long_over:
            return claims
        for pool in self._pools:
            if pool.kind is ExecutorKind.PROCESS and pool.backlog_size:
                for claim, *_ in pool.running():
                    if claim.id in running:
                        pool.abandon(claim.lease_token)
        return kept

    def abandon_claims(self, reason: str) -> None:
        """Drop all claims without releasing them. The jobs are reclaimed when their leases expire."""
        self.has_unreleased_jobs = self.has_unreleased_jobs or bool(self._in_flight.claims)
        for claim in self._in_flight.claims:
            message = f"Could not release the job because {reason}. It will be reclaimed when its lease expires."
            telemetry.warning("job.left_behind", message, about=self._identify(claim), token=claim.lease_token)
        self._in_flight.clear()


class Recycler:
    """Decide when to replace the process: after too many jobs, too much memory or too many hung handlers.

    ``measure`` returns the resident memory in bytes.
    """

    def __init__(
        self,
        max_jobs: int | None,
        max_memory_mb: int | None,
        max_hung: int,
        measure: Callable[[], int] | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._clock = clock
        self._too_many_since: float | None = None
        self._measure = measure or measure_resident_bytes
        self._max_jobs = max_jobs
        self._max_memory = None if max_memory_mb is None else max_memory_mb * _MEBIBYTE
        self._max_hung = max_hung
        self._lock = threading.Lock()
        #: With ``max_jobs``, the fencing tokens of the handlers that have started.
        self._started: set[int] = set()
        self._finished = 0
        self._memory_checked_at = 0.0
        #: Why the process is being replaced, once that is decided.
        self.reason: str | None = None

    @property
    def is_exhausted(self) -> bool:
        """Whether ``max_jobs`` handlers have started."""
        return self._max_jobs is not None and len(self._started) >= self._max_jobs

    def may_begin(self, lease_token: int) -> bool:
        """Count a handler that is about to start. Return ``False`` if it would exceed ``max_jobs``."""
        if self._max_jobs is None:
            return True
        with self._lock:
            if not self.is_exhausted:
                self._started.add(lease_token)
            return lease_token in self._started

    def record_finished(self, count: int, released: Collection[int] = ()) -> None:
        """``released`` has the fencing tokens of other jobs, which didn't start after all."""
        self._finished += count
        self._started.difference_update(released)

    def check(self, hung_count: int, *, is_idle: bool) -> bool:
        """Return ``True``, once, when a limit is reached."""
        if self.reason is not None:
            return False
        if self._has_too_many_hung(hung_count):
            message = "Too many abandoned handlers are still running. The worker must be restarted."
            telemetry.error("worker.too_many_hung", message, hung=hung_count)
            self.reason = counted(hung_count, "hung handler")
        elif self.is_exhausted and is_idle:
            self.reason = f"{counted(len(self._started), 'job')} run"
        elif self._max_memory is not None and self._finished:
            self.reason = self._check_memory()
        if self.reason is None:
            return False
        telemetry.info(
            "worker.recycled", f"Exiting so that a new process can start: {self.reason}.", jobs=self._finished
        )
        return True

    def _has_too_many_hung(self, hung_count: int) -> bool:
        if hung_count < self._max_hung:
            self._too_many_since = None
            return False
        now = self._clock()
        if self._too_many_since is None:
            self._too_many_since = now
        return now - self._too_many_since >= HUNG_SECONDS

    def _check_memory(self) -> str | None:
        """Return a reason if memory exceeds the limit.

        Only call this after a job has run. Otherwise a limit below the idle size would restart the process forever.
        """
        now = self._clock()
        if now - self._memory_checked_at < _CHECK_SECONDS or self._max_memory is None:
            return None
        self._memory_checked_at = now
        used = self._measure()
        return f"{used // _MEBIBYTE} MiB of memory used" if used > self._max_memory else None


def measure_resident_bytes() -> int:
    """Return the current resident memory, or the peak on systems without ``/proc``."""
    try:
        return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except (OSError, ValueError, IndexError):
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return peak if sys.platform == "darwin" else peak * 1024
