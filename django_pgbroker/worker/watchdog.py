"""A thread that stops handlers before their leases expire, and exits the process if the main loop is stuck."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from django_pgbroker import telemetry
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.stops import LEASE_NOT_RENEWED
from django_pgbroker.worker.health import HealthState
from django_pgbroker.worker.leases import LeaseKeeper
from django_pgbroker.worker.pools.base import Pools
from django_pgbroker.worker.state import WorkerState

#: How long the last log message may take. The logging lock may be the reason that the worker is stuck.
_LOG_SECONDS = 1.0


class Watchdog(threading.Thread):
    """Watch the leases and the main loop inside a ``with`` block. ``end_process`` must exit at once."""

    def __init__(
        self,
        keeper: LeaseKeeper,
        pools: Pools,
        state: WorkerState,
        health: HealthState,
        end_process: Callable[[], object],
    ) -> None:
        super().__init__(name="pgbroker-watchdog", daemon=True)
        self._keeper = keeper
        self._pools = pools
        self._state = state
        self._health = health
        self._end_process = end_process
        self._stopped = threading.Event()
        self._is_loop_ignored = False
        #: The main loop's last iteration, and when this thread first saw it.
        self._iteration = (health.iterated_at, keeper.awake_clock())

    def __enter__(self) -> None:
        self.start()

    def __exit__(self, *_: object) -> None:
        self._stopped.set()

    @contextmanager
    def ignoring_loop(self) -> Iterator[None]:
        """Let the main loop block for any time. Connecting takes as long as the project's ``connect_timeout``."""
        self._is_loop_ignored = True
        try:
            yield
        finally:
            self._is_loop_ignored = False

    def run(self) -> None:
        while not self._stopped.wait(self._keeper.check_seconds):
            if self._is_loop_stuck():
                return self._exit("worker.stuck", "The main loop is stuck. Exiting immediately.")
            if not self._keeper.has_failed_for_too_long:
                continue
            if time.monotonic() >= self._keeper.stop_deadline:
                self._interrupt_handlers()
            is_expiring = time.monotonic() >= self._keeper.expires_at - self._keeper.check_seconds
            if is_expiring and self._list_running() and not self._state.has_unsaved_results():
                message = "Leases are expiring while handlers are still running. Exiting immediately."
                return self._exit("worker.cut_off", message)
        return None

    def _is_loop_stuck(self) -> bool:
        now = self._keeper.awake_clock()
        if self._health.iterated_at != self._iteration[0] or self._is_loop_ignored:
            self._iteration = (self._health.iterated_at, now)
            return False
        return now - self._iteration[1] > self._health.loop_limit_seconds

    def _list_running(self) -> list[ClaimedJob]:
        return [each.claim for each in self._pools.running() if not each.outlasts_lease]

    def _interrupt_handlers(self) -> None:
        for claim in self._list_running():
            if self._state.stops.add(claim.lease_token, LEASE_NOT_RENEWED):
                self._pools.interrupt(claim.lease_token, LEASE_NOT_RENEWED, is_last_call=True)

    def _exit(self, event: str, message: str) -> None:
        log_thread = threading.Thread(target=telemetry.error, args=(event, message), daemon=True)
        log_thread.start()
        log_thread.join(min(_LOG_SECONDS, self._keeper.check_seconds))
        self._end_process()
