"""See to it that a handler that was cancelled or has timed out ends, and give up one that will not. A thread."""

import math
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

from django_pgbroker import telemetry
from django_pgbroker.domain.records import ClaimedJob, Verdict
from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.runtime.database_clock import DatabaseClock
from django_pgbroker.worker.handlers.link import StopRequests
from django_pgbroker.worker.pools.base import Pools, Running

#: How often it looks at what runs.
_CHECK_SECONDS = 0.25


class _Escalation(NamedTuple):
    """When a handler was last asked to stop (monotonic seconds), and whether that was the final interrupt."""

    since: float
    is_last_call: bool = False


class TimeoutMonitor(threading.Thread):
    """Asks handlers to end in three steps: gently at once, by an exception after half of the grace, then without them.

    Args:
        pools: where handlers run.
        stops: what handlers are told; cancels are put there by others, time-outs by this thread.
        clock: of the database, for deadlines.
        grace_seconds: how long a handler has to end.
        judge: makes the verdict of a handler that is given up, from the claim, the stop and the microseconds it ran.
        deliver: takes that verdict.
    """

    def __init__(
        self,
        pools: Pools,
        stops: StopRequests,
        clock: DatabaseClock,
        *,
        grace_seconds: float,
        judge: Callable[[ClaimedJob, Stop, int], Verdict],
        deliver: Callable[[Verdict], None],
    ) -> None:
        super().__init__(name="pgbroker-overseer", daemon=True)
        self._pools = pools
        self._stops = stops
        self._clock = clock
        self._grace = grace_seconds
        self._judge = judge
        self._deliver = deliver
        self._escalations: dict[int, _Escalation] = {}
        self._called = threading.Event()
        self._is_stopped = False

    def stop(self) -> None:
        """End the thread."""
        self._is_stopped = True
        self._called.set()

    def check_now(self) -> None:
        """A stop has been added: do not wait for the next glance."""
        self._called.set()

    def run(self) -> None:
        """Look again and again; never ends by an error."""
        while not self._is_stopped:
            self._called.wait(_CHECK_SECONDS)
            self._called.clear()
            try:
                self._check(time.monotonic())
            except Exception as error:
                telemetry.error(
                    "overseer.failed", "The timeout monitor failed. Handlers may be stopped late.", exc_info=error
                )

    def _check(self, now: float) -> None:
        running = self._pools.running()
        # all are told before one is pursued: jobs of one chunk end together
        stopped = [(each, stop) for each in running if (stop := self._find_stop(each, now))]
        for each, stop in stopped:
            self._escalate(each, stop, now)
        if self._escalations:
            tokens = {each.claim.lease_token for each in running}
            for token in self._escalations.keys() - tokens:
                del self._escalations[token]

    def _find_stop(self, running: Running, now: float) -> Stop | None:
        """Why this handler must end whatever it does, if it must; it is told as well."""
        token = running.claim.lease_token
        stop = self._stops.find(token)
        if stop is None and (stop := self._find_timeout(running, now)) is not None:
            self._stops.add(token, stop)
        return stop if stop is not None and stop.kind in (StopKind.CANCELLED, StopKind.TIMED_OUT) else None

    def _find_timeout(self, running: Running, now: float) -> Stop | None:
        claim, begun_at = running
        limit = math.inf if claim.timeout_seconds is None else claim.timeout_seconds
        if now - begun_at >= limit:
            return Stop(StopKind.TIMED_OUT, f"timeout of {limit:,}s exceeded")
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
        elif now - escalation.since >= self._grace / 2:
            # Each half starts when its step is taken, so a stalled process cannot skip the interrupt.
            if escalation.is_last_call:
                self._give_up(running, stop, now)
            else:
                self._escalations[token] = escalation._replace(since=now, is_last_call=True)
                self._pools.interrupt(token, stop, is_last_call=True)

    def _give_up(self, running: Running, stop: Stop, now: float) -> None:
        claim = running.claim
        if not self._pools.abandon(claim.lease_token):
            return
        message = f"Abandoned a handler that did not stop within {self._grace:g}s ({stop.kind.value})."
        telemetry.error("handler.abandoned", message, job=claim.id, token=claim.lease_token)
        self._deliver(self._judge(claim, stop, int((now - running.begun_at) * 1_000_000)))
