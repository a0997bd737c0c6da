"""Enforce timeouts and cancellations of running jobs."""

import math
import threading
import time
from collections.abc import Callable, Collection
from typing import NamedTuple

from django_pgbroker import telemetry
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.job_logs import StackCause
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.stops import STALLED, Stop, StopKind
from django_pgbroker.runtime.clocks import DatabaseClock
from django_pgbroker.worker.handlers.link import StopRequests
from django_pgbroker.worker.pools.base import Pools, Running

#: How often running handlers are checked.
_CHECK_SECONDS = 0.25


class _Escalation(NamedTuple):
    """When a handler was last asked to stop (monotonic seconds), and whether that was the final interrupt."""

    since: float
    is_last_call: bool = False


class TimeoutMonitor(threading.Thread):
    """Stop a handler in three steps: ask it, interrupt it after half of the grace period, then abandon it.

    ``make_result`` builds an abandoned job's outcome from its claim, the stop and its run time in microseconds.
    While ``is_paused`` returns true, because a debugger is waiting, time doesn't count for any handler.
    """

    def __init__(
        self,
        pools: Pools,
        stops: StopRequests,
        clock: DatabaseClock,
        *,
        grace_seconds: float,
        identify: Callable[[ClaimedJob], JobIdentity],
        make_result: Callable[[ClaimedJob, Stop, int], AttemptResult],
        deliver: Callable[[AttemptResult], None],
        is_paused: Callable[[], bool] = bool,
        beat: Callable[[int], None] = lambda _token: None,
        is_stalled: Callable[[int], bool] = lambda _token: False,
        record_stacks: Callable[[Collection[int], StackCause], None] = lambda _tokens, _cause: None,
    ) -> None:
        super().__init__(name="pgbroker-timeout-monitor", daemon=True)
        self._pools = pools
        self._stops = stops
        self._clock = clock
        self._grace = grace_seconds
        self._make_result = make_result
        self._deliver = deliver
        self._identify = identify
        self._is_paused = is_paused
        self._beat = beat
        self._is_stalled = is_stalled
        self._record_stacks = record_stacks
        self._timed_out: set[int] = set()
        self._checked_at = time.monotonic()
        #: By fencing token.
        self._paused_seconds: dict[int, float] = {}
        self._escalations: dict[int, _Escalation] = {}
        self._wakeup = threading.Event()
        self._is_stopped = False

    def stop(self) -> None:
        self._is_stopped = True
        self._wakeup.set()

    def check_now(self) -> None:
        self._wakeup.set()

    def run(self) -> None:
        while not self._is_stopped:
            self._wakeup.wait(_CHECK_SECONDS)
            self._wakeup.clear()
            try:
                self._check(time.monotonic())
            except Exception as error:
                telemetry.error(
                    "timeout_monitor.failed",
                    "The timeout monitor failed. Handlers may be stopped late.",
                    exc_info=error,
                )

    def _check(self, now: float) -> None:
        running = self._pools.running()
        seconds, self._checked_at = now - self._checked_at, now
        tokens = [each.claim.lease_token for each in running]
        if running and self._is_paused():
            self._paused_seconds = {token: self._paused_seconds.get(token, 0.0) + seconds for token in tokens}
            for token in tokens:
                self._beat(token)
            return
        # Request all stops before interrupting anything, because the jobs of a chunk end together.
        stopped = [(each, stop) for each in running if (stop := self._find_stop(each, now))]
        self._save_stacks(tokens, stopped, now)
        for each, stop in stopped:
            self._escalate(each, stop, now)
        if self._escalations:
            for token in self._escalations.keys() - tokens:
                del self._escalations[token]

    def _save_stacks(self, tokens: list[int], stopped: list[tuple[Running, Stop]], now: float) -> None:
        """Record the stacks of the handlers that have just timed out or stalled, or are about to be abandoned."""
        timed_out = {each.claim.lease_token for each, stop in stopped if stop.kind is StopKind.TIMED_OUT}
        timed_out.update(filter(self._is_stalled, tokens))
        self._record_stacks(timed_out - self._timed_out, StackCause.TIMED_OUT)
        self._timed_out = timed_out
        ignoring = [token for token, each in self._escalations.items() if each.is_last_call and self._is_due(each, now)]
        self._record_stacks(ignoring, StackCause.ABANDONED)

    def _is_due(self, escalation: _Escalation, now: float) -> bool:
        return now - escalation.since >= self._grace / 2

    def _find_stop(self, running: Running, now: float) -> Stop | None:
        """Return the handler's cancellation or timeout, if any. A new timeout is added to the stop requests."""
        token = running.claim.lease_token
        stop = self._stops.find(token)
        if stop is None and (stop := self._find_timeout(running, now)) is not None:
            self._stops.add(token, stop)
        return stop if stop is not None and stop.kind in (StopKind.CANCELLED, StopKind.TIMED_OUT) else None

    def _find_timeout(self, running: Running, now: float) -> Stop | None:
        claim, begun_at, _ = running
        limit = math.inf if claim.timeout_seconds is None else claim.timeout_seconds
        if now - begun_at - self._paused_seconds.get(claim.lease_token, 0.0) >= limit:
            return Stop(StopKind.TIMED_OUT, f"timeout of {limit:,}s exceeded")
        if claim.key_ids and self._is_stalled(claim.lease_token):
            return STALLED
        if claim.deadline_at is not None:
            left = self._clock.seconds_until(claim.deadline_at)
            if left is not None and left <= 0:
                return Stop(StopKind.TIMED_OUT, "deadline passed")
        return None

    def _escalate(self, running: Running, stop: Stop, now: float) -> None:
        token = running.claim.lease_token
        escalation = self._escalations.get(token)
        if escalation is None:
            self._escalations[token] = _Escalation(now)
            self._pools.interrupt(token, stop, is_last_call=False)
        elif self._is_due(escalation, now):
            # Each half starts when its step is taken, so a stalled process cannot skip the interrupt.
            if escalation.is_last_call:
                self._abandon(running, stop, now)
            else:
                self._escalations[token] = escalation._replace(since=now, is_last_call=True)
                self._pools.interrupt(token, stop, is_last_call=True)

    def _abandon(self, running: Running, stop: Stop, now: float) -> None:
        claim = running.claim
        if not self._pools.abandon(claim.lease_token):
            return
        message = f"Abandoned a handler that did not stop within {self._grace:g}s ({stop.kind.value})."
        telemetry.error("handler.abandoned", message, about=self._identify(claim), token=claim.lease_token)
        self._deliver(self._make_result(claim, stop, int((now - running.begun_at) * 1_000_000)))
