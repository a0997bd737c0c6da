"""The state that a worker's main thread shares with its other threads."""

import threading
from dataclasses import dataclass, field
from functools import cached_property
from queue import Empty, SimpleQueue
from typing import NamedTuple

from django_pgbroker.domain.batches import SMALL_BYTES
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import Outcome
from django_pgbroker.runtime.stopping import Stopping
from django_pgbroker.worker.breakers import BreakerState
from django_pgbroker.worker.claim_stats import ClaimStats
from django_pgbroker.worker.claims import InFlightJobs
from django_pgbroker.worker.handlers.link import Directory, HandlerHeartbeats, StopRequests
from django_pgbroker.worker.handlers.logins import ClaimPause
from django_pgbroker.worker.handlers.progress import ProgressBuffer
from django_pgbroker.worker.logs import LogBuffer

#: The maximum number of outcomes that one poll cycle acknowledges.
CYCLE_LIMIT = 2000

_UNFINISHED = (Outcome.RELEASED, Outcome.INTERRUPTED)


class Wake(NamedTuple):
    """A request to poll one queue, or all queues. Without ``polls``, it only wakes the main thread."""

    queue: str | None = None
    polls: bool = True


class Inbox:
    """Outcomes and wakes for the main thread, in one queue so that one wait is enough. Safe in signal handlers."""

    def __init__(self) -> None:
        self._items: SimpleQueue[AttemptResult | Wake] = SimpleQueue()
        self.put = self._items.put
        self._peeking = threading.Lock()

    @property
    def has_items(self) -> bool:
        return not self._items.empty()

    def wake(self, queue: str | None = None) -> None:
        self._items.put(Wake(queue))

    def read(self, timeout: float) -> tuple[list[AttemptResult], list[Wake]]:
        """Wait for the first item, then return all that are available, up to ``CYCLE_LIMIT`` outcomes."""
        results: list[AttemptResult] = []
        wakes: list[Wake] = []
        get_next = self._items.get_nowait
        try:
            item = self._items.get(timeout=timeout) if timeout > 0 else get_next()
            while True:
                if isinstance(item, AttemptResult):
                    results.append(item)
                    if len(results) >= CYCLE_LIMIT:
                        break
                else:
                    wakes.append(item)
                item = get_next()
        except Empty:
            pass
        return results, wakes

    def peek(self) -> list[AttemptResult]:
        """Return the waiting outcomes and leave them in the inbox. Not for signal handlers."""
        # A SimpleQueue can only be read by emptying it, which another caller must not see.
        with self._peeking:
            results, wakes = self.read(0)
            items: list[AttemptResult | Wake] = [*results, *dict.fromkeys(wakes)]
            for item in items:
                self.put(item)
        return results


@dataclass(frozen=True)
class WorkerState:
    """The shared objects of one worker. The docstring of each field's class says which threads can use it."""

    stopping: Stopping
    inbox: Inbox = field(default_factory=Inbox)
    in_flight: InFlightJobs = field(default_factory=InFlightJobs)
    heartbeats: HandlerHeartbeats = field(default_factory=HandlerHeartbeats)
    stops: StopRequests = field(default_factory=StopRequests)
    progress: ProgressBuffer = field(default_factory=ProgressBuffer)
    breakers: BreakerState = field(default_factory=BreakerState)
    claim_stats: ClaimStats = field(default_factory=ClaimStats)

    @cached_property
    def logs(self) -> LogBuffer:
        return LogBuffer(self.in_flight.find)

    @cached_property
    def pause(self) -> ClaimPause:
        return ClaimPause(self.inbox.wake)

    def attach(self, directory: Directory) -> None:
        """Provide the names for log events, once the worker has registered."""
        self.in_flight.directory = self.heartbeats.directory = directory

    def deliver(self, result: AttemptResult) -> None:
        """Hand a pool's outcome to the main thread."""
        if result.result and len(result.result) > SMALL_BYTES:
            self.in_flight.large_results.add(result.job_id, result.lease_token, len(result.result))
        self.inbox.put(result)

    def receive(self, wait_seconds: float) -> tuple[list[AttemptResult], list[Wake]]:
        """Read the inbox, and keep its outcomes for the next poll cycle. Only the main thread can call this."""
        results, wakes = self.inbox.read(wait_seconds)
        self.logs.finish(results)
        results = self.breakers.divert(results, self.in_flight.identify)
        self.in_flight.accept(results)
        return results, wakes

    def has_unsaved_results(self) -> bool:
        """Return whether a handler has finished and its outcome is not recorded yet. Any thread can call this."""
        results = [*self.inbox.peek(), *self.in_flight.unrecorded]
        return any(each.outcome not in _UNFINISHED and not each.is_recorded for each in results)
