"""Pass control commands, cancellations and lost leases on to a running worker and its handlers."""

import time
from datetime import datetime

from django_pgbroker import telemetry
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.job_logs import StackCause
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.records import ClaimedJob, ControlCommands
from django_pgbroker.domain.stops import STALLED, Stop, StopKind
from django_pgbroker.domain.worker_status import describe_code, name_abandoned, name_throttle
from django_pgbroker.runtime.db.listener import BREAKERS_CHANGED, read_cancel
from django_pgbroker.runtime.executors import checksum_executors
from django_pgbroker.worker.claims import release_matching
from django_pgbroker.worker.fetching.fetcher import Dispatcher
from django_pgbroker.worker.handlers.link import find_deadline
from django_pgbroker.worker.leases import LeaseKeeper
from django_pgbroker.worker.pools.base import Pools
from django_pgbroker.worker.session import Session
from django_pgbroker.worker.stacks import StackRecorder
from django_pgbroker.worker.state import WorkerState
from django_pgbroker.worker.timeouts import TimeoutMonitor
from django_pgbroker.worker.waking.coordinator import Coordinator

_LEASE_LOST = Stop(StopKind.LOST, "lease lost")
_DRAINING = Stop(StopKind.DRAINING, "worker stopped before the job finished")
_RENEWAL_OVERDUE = Stop(StopKind.LOST, "lease could not be renewed")


class Controller:
    """Handle notifications and heartbeat results. It is the worker's ``LeaseOwner``.

    The listener and the lease keeper call it from their threads. Concurrency changes and queue pauses are applied
    later, by the main thread, and last until the process exits.
    """

    def __init__(
        self,
        session: Session,
        state: WorkerState,
        keeper: LeaseKeeper,
        *,
        pools: Pools,
        dispatcher: Dispatcher,
        timeouts: TimeoutMonitor,
        stacks: StackRecorder,
        coordinator: Coordinator,
    ) -> None:
        self._session = session
        self._state = state
        self._keeper = keeper
        self._pools = pools
        self._dispatcher = dispatcher
        self._timeouts = timeouts
        self._stacks = stacks
        self._coordinator = coordinator
        self._executors_checksum = checksum_executors(session.options.settings)
        self._requested: tuple[int | None, frozenset[str]] = (None, frozenset())
        self._size: int | None = None
        self._hung: set[int] = set()
        self._paused: frozenset[str] = frozenset()
        self._paused_ids: frozenset[int] = frozenset()
        #: Whether an operator asked the worker to drain or stop.
        self.is_stopped_by_operator = False

    @property
    def capacity(self) -> int:
        is_celery = self._session.options.is_celery
        return self._pools[ExecutorKind.PROCESS].capacity if is_celery else self._pools.capacity

    def running_ids(self) -> set[int]:
        return self._pools.running_ids()

    def full_executors(self) -> list[str]:
        now, job_types = time.monotonic(), self._session.directory.job_types
        empty = {name for name, each in self._session.options.throttles.items() if not each.count_tokens(now)}
        throttles = [name_throttle(key) for key, each in job_types.items() if each.name in empty] if empty else []
        code = describe_code(self._executors_checksum, {key: each.version for key, each in job_types.items()})
        return [
            *(kind.value for kind in self._dispatcher.full_pools()),
            *throttles,
            *code,
            *map(name_abandoned, self._hung),
        ]

    def report_hung_handlers(self) -> None:
        """Send a heartbeat when a handler is abandoned and when it ends, so that the job's page can follow."""
        if (hung := self._pools.hung_tokens()) != self._hung:
            self._hung = hung
            self._keeper.request_heartbeat()

    def on_notification(self, payload: str | None) -> None:
        """Wake a queue's pollers. For a cancellation or a breaker change, send a heartbeat to fetch the details."""
        if payload == BREAKERS_CHANGED:
            self._keeper.request_heartbeat()
            return
        job_id = read_cancel(payload)
        if job_id is None:
            self._coordinator.on_notification(payload)
        elif self._state.in_flight.find(job_id):
            self._keeper.request_heartbeat()

    def mark_lost(self, job_id: int, lease_token: int) -> None:
        """Mark a lease as lost. An atomic job also looks lost between its commit and the next poll cycle."""
        claim = self._state.in_flight.find(job_id)
        is_atomic = claim is not None and self._session.directory.job_types[claim.job_type_id].is_atomic
        self._state.in_flight.mark_lost(job_id, lease_token, is_certain=not is_atomic)

    def mark_cancelled(self, lease_token: int) -> None:
        if self._state.stops.add(lease_token, Stop(StopKind.CANCELLED, "cancelled while running")):
            self._timeouts.check_now()

    def receive(self, commands: ControlCommands) -> None:
        if commands.stop and not self._state.stopping.abort.is_set():
            telemetry.info("worker.command_received", "Immediate stop requested by an operator.")
            self.is_stopped_by_operator = True
            self._state.stopping.request_abort()
        elif commands.drain and not self.is_stopped_by_operator:
            telemetry.info("worker.command_received", "Drain requested by an operator.")
            self.is_stopped_by_operator = True
            self._state.stopping.request_finish()
        self._requested = (commands.concurrency, commands.paused_queues)
        if self._state.breakers.record(commands.suspensions) or self._requested != (self._size, self._paused):
            self._state.inbox.wake()
        self._stacks.record(commands.stack_tokens, StackCause.REQUESTED)

    def may_begin(self, claim: ClaimedJob) -> bool:
        return claim.queue_id not in self._paused_ids and not self._state.stopping.drain.is_set()

    def apply_commands(self) -> None:
        """Apply the requested concurrency and queue pauses. Main thread only."""
        size, paused = self._requested
        if size != self._size:
            self._size = size
            if size is not None:
                self._resize(size)
        if paused != self._paused:
            self._pause(paused)

    def pause_new_pollers(self) -> None:
        """Apply the current queue pauses after the session has replaced its pollers."""
        for poller in self._session.pollers:
            poller.is_paused = poller.name in self._paused

    def _resize(self, size: int) -> None:
        capacity = self._dispatcher.resize(size)
        if capacity == size:
            telemetry.info("worker.command_received", "Concurrency changed by an operator.", concurrency=size)
        else:
            message = f"An operator requested a concurrency of {size:,}, which is above this worker's maximum."
            telemetry.warning("worker.command_received", message, concurrency=capacity)
        self._keeper.request_heartbeat()

    def _pause(self, paused: frozenset[str]) -> None:
        added, resumed = paused - self._paused, self._paused - paused
        self._paused = paused
        self._paused_ids = frozenset(poller.queue_id for poller in self._session.pollers if poller.name in paused)
        for poller in self._session.pollers:
            if poller.name in added:
                poller.is_paused = True
            elif poller.name in resumed:
                poller.resume(time.monotonic())
        if added:
            release_matching(self._pools, self._state.in_flight, lambda claim: not self.may_begin(claim))
        for action, names in (("paused", added), ("resumed", resumed)):
            for name in sorted(names):
                telemetry.info("worker.command_received", f"An operator {action} a queue on this worker.", queue=name)


class WorkerLink:
    """The ``JobLink`` of handlers that run in the worker's own process."""

    def __init__(self, session: Session, state: WorkerState, keeper: LeaseKeeper) -> None:
        self._clock = session.clock
        self._state = state
        self._keeper = keeper

    def find_stop(self, lease_token: int) -> Stop | None:
        if stop := self._state.stops.find(lease_token):
            return stop
        if self._state.in_flight.is_lost(lease_token):
            return _LEASE_LOST
        if self._state.heartbeats.is_stalled(lease_token):
            return STALLED
        if self._keeper.is_renewal_overdue:
            return _RENEWAL_OVERDUE
        return _DRAINING if self._state.stopping.terminate.is_set() and not self._may_finish(lease_token) else None

    def _may_finish(self, lease_token: int) -> bool:
        """Return whether a shutdown waits for this job, because stopping it would make a dead letter."""
        in_flight = self._state.in_flight
        return not self._state.stopping.abort.is_set() and any(
            claim.lease_token == lease_token and not in_flight.can_repeat(claim) for claim in in_flight.claims
        )

    def deadline_of(self, claim: ClaimedJob, elapsed_seconds: float) -> datetime | None:
        return find_deadline(claim, elapsed_seconds, self._clock.now())

    def beat(self, lease_token: int) -> None:
        self._state.heartbeats.beat(lease_token)

    def report_progress(self, job_id: int, lease_token: int, progress: Progress) -> None:
        self._state.progress.report(job_id, lease_token, progress)

    def mark_has_steps(self, job_id: int, lease_token: int) -> None:
        self._state.progress.mark(job_id, lease_token)
