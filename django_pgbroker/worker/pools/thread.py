"""The default pool, which runs handlers in the threads of the worker process."""

import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import groupby
from operator import attrgetter
from queue import SimpleQueue
from types import MappingProxyType

from django.db import connections

from django_pgbroker.domain.batches import BATCH_BYTES
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.stops import Stop
from django_pgbroker.runtime.db.job_sessions import own_sessions
from django_pgbroker.worker.handlers.chunk import is_gathered, split_by_tenant, split_into_chunks
from django_pgbroker.worker.handlers.event_loop import allow_blocking
from django_pgbroker.worker.handlers.hygiene import wait_for_work
from django_pgbroker.worker.handlers.interruption import Interruptible, StatementCanceller
from django_pgbroker.worker.handlers.logins import SlotLogins
from django_pgbroker.worker.handlers.stacks import format_stacks
from django_pgbroker.worker.pools.base import Running, pop_all


class _Slot:
    """One thread's place in the pool. When a handler hangs, a new slot and thread take over the number."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.region = Interruptible()
        #: Whether this slot was abandoned and replaced.
        self.is_abandoned = False
        #: The fencing tokens of its abandoned jobs. A chunk has several.
        self.abandoned_tokens: list[int] = []


class _Chunk(list[ClaimedJob]):
    """Claims for one call of a chunked handler."""


class ThreadPool:
    """A ``Pool`` of daemon threads. ``execute`` must not raise, and ``deliver`` is called in the handler's thread.

    ``chunks`` has the chunk size of each chunked job type, by ID. Those jobs go to ``execute_chunk``.
    """

    kind = ExecutorKind.THREAD
    has_paused_child = False

    def __init__(
        self,
        capacity: int,
        execute: Callable[[ClaimedJob, Interruptible], AttemptResult],
        deliver: Callable[[AttemptResult], None],
        execute_chunk: Callable[
            [Sequence[ClaimedJob], Interruptible], list[AttemptResult]
        ] = lambda _claims, _region: [],
        chunks: Mapping[int, int] = MappingProxyType({}),
        *,
        logins: SlotLogins | None = None,
    ) -> None:
        self.capacity = capacity
        self._execute = execute
        self._deliver = deliver
        self._execute_chunk = execute_chunk
        self._chunks = chunks
        self._logins = logins
        self._backlog: deque[ClaimedJob | _Chunk] = deque()
        self._wakeups: SimpleQueue[bool] = SimpleQueue()
        #: By fencing token. The code that removes an entry (its thread, or ``abandon``) is responsible for the outcome.
        self._running: dict[int, tuple[ClaimedJob, float, _Slot]] = {}
        #: By slot number.
        self._threads = {number: self._make_thread(number) for number in range(capacity)}
        #: Held while ``resize`` adds or removes threads.
        self._sizing = threading.Lock()
        #: This many threads must exit. The first to become idle do.
        self._surplus = 0
        self._abandoned: dict[threading.Thread, _Slot] = {}
        self._statements = StatementCanceller()

    def _make_thread(self, number: int) -> threading.Thread:
        return threading.Thread(target=self._work, args=(_Slot(number),), name=f"pgbroker-slot-{number}", daemon=True)

    def start(self) -> None:
        self._statements.start()
        for thread in self._threads.values():
            thread.start()

    def resize(self, capacity: int) -> None:
        """Start threads, or let some exit when they are idle. Call this from one thread only."""
        with self._sizing:
            change, self.capacity = capacity - self.capacity, capacity
            kept = min(self._surplus, max(change, 0))
            self._surplus += max(-change, 0) - kept
            numbers = set(range(capacity + self._surplus)) - self._threads.keys()
            fresh = {number: self._make_thread(number) for number in sorted(numbers)[: max(change - kept, 0)]}
            self._threads |= fresh
            # One wake-up per surplus thread, so that none uses up a wake-up meant for a claim.
            wakeups = self._surplus
        for thread in fresh.values():
            thread.start()
        for _ in range(wakeups):
            self._wakeups.put(True)

    def _should_exit(self, number: int) -> bool:
        """Return whether this thread is surplus, in which case it must exit."""
        with self._sizing:
            if not self._surplus:
                return False
            self._surplus -= 1
            del self._threads[number]
            return True

    def give(self, claims: Sequence[ClaimedJob]) -> None:
        items = list(self._group_into_chunks(claims)) if self._chunks else claims
        self._backlog.extend(items)
        # Busy threads check the backlog themselves. An extra wake-up is harmless.
        for _ in range(min(len(items), len(self._threads))):
            self._wakeups.put(True)

    def _group_into_chunks(self, claims: Sequence[ClaimedJob]) -> Iterator[ClaimedJob | _Chunk]:
        for type_id, group in groupby(claims, key=attrgetter("job_type_id")):
            if size := self._chunks.get(type_id):
                for part in split_by_tenant(group):
                    yield from map(_Chunk, split_into_chunks(part, size))
            else:
                yield from group

    def take_backlog(self) -> list[ClaimedJob]:
        claims: list[ClaimedJob] = []
        for item in pop_all(self._backlog):
            claims += reversed(item) if isinstance(item, _Chunk) else [item]
        return claims

    @property
    def backlog_size(self) -> int:
        """The number of waiting claims. A chunk counts as one."""
        return len(self._backlog)

    @property
    def hung_count(self) -> int:
        return len(self._list_hung())

    def lingering_tokens(self) -> set[int]:
        return {token for slot in self._list_hung() for token in slot.abandoned_tokens}

    def _list_hung(self) -> list[_Slot]:
        for thread in [each for each in self._abandoned.copy() if not each.is_alive()]:
            self._abandoned.pop(thread, None)
        return list(self._abandoned.values())

    def running(self) -> list[Running]:
        return [Running(claim, begun_at) for claim, begun_at, _ in self._running.copy().values()]

    def running_ids(self) -> set[int]:
        return {claim.id for claim, _, _ in self._running.copy().values()}

    def read_stacks(self, lease_tokens: Collection[int]) -> dict[int, str]:
        threads = {token: [entry[2].region.thread_id] for token in lease_tokens if (entry := self._running.get(token))}
        # By now a slot may be running the next job.
        return {token: stack for token, stack in format_stacks(threads).items() if token in self._running}

    def interrupt(self, lease_token: int, stop: Stop, *, is_last_call: bool) -> None:
        """Cancel the handler's statement. On the last call, also raise ``JobStopped`` in its thread."""
        if (entry := self._running.get(lease_token)) is None:
            return
        region = entry[2].region

        def is_due() -> bool:
            # By now the slot may be running the next job.
            return self._running.get(lease_token) is entry

        if is_last_call:
            region.throw(stop, is_due)
        self._statements.cancel_inside(region, is_due)

    def abandon(self, lease_token: int) -> bool:
        if (entry := self._running.pop(lease_token, None)) is None:
            return False
        slot = entry[2]
        slot.abandoned_tokens.append(lease_token)
        if slot.is_abandoned:
            return True
        slot.is_abandoned = True
        number = slot.number
        self._abandoned[self._threads[number]] = slot
        self._threads[number] = self._make_thread(number)
        self._threads[number].start()
        return True

    def close(self, timeout_seconds: float) -> None:
        until = time.monotonic() + timeout_seconds
        threads = list(self._threads.values())
        for _ in threads:
            self._wakeups.put(False)
        for thread in threads:
            thread.join(max(until - time.monotonic(), 0.0))
        self._statements.stop()

    def _work(self, slot: _Slot) -> None:
        backlog, running, region, logins = self._backlog, self._running, slot.region, self._logins
        idle_since = 0.0
        own_sessions()
        allow_blocking()
        while not (self._surplus and self._should_exit(slot.number)):
            try:
                claim = backlog.popleft()
            except IndexError:
                idle_since = idle_since or time.monotonic()
                if wait_for_work(self._wakeups, idle_since):
                    continue
                break
            idle_since = 0.0
            claims = self._fill(claim) if isinstance(claim, _Chunk) else (claim,)
            if logins and any(map(logins.are_needed, claims)) and not logins.are_working():
                backlog.appendleft(claim)
                logins.log_in_or_rest(claims[0])
                continue
            if isinstance(claim, _Chunk):
                if not self._run_chunk(claim, slot):
                    break
                continue
            token = claim.lease_token
            running[token] = (claim, time.monotonic(), slot)
            result = self._execute(claim, region)
            if running.pop(token, None) is None:
                break
            self._deliver(result)
        connections.close_all()

    def _run_chunk(self, chunk: _Chunk, slot: _Slot) -> bool:
        """Run one chunk. Return ``False`` if this thread was abandoned meanwhile."""
        began_at = time.monotonic()
        self._running.update({claim.lease_token: (claim, began_at, slot) for claim in chunk})
        results = self._execute_chunk(chunk, slot.region)
        own = [result for result in results if self._running.pop(result.lease_token, None) is not None]
        for result in own:
            self._deliver(result)
        return len(own) == len(results)

    def _fill(self, chunk: _Chunk) -> _Chunk:
        """Add the following claims of the backlog to the chunk while they fit."""
        type_id = chunk[0].job_type_id
        while len(chunk) < self._chunks[type_id] and not is_gathered(chunk[0]):
            try:
                following = self._backlog.popleft()
            except IndexError:
                break
            room = self._chunks[type_id] - len(chunk)
            if (
                not isinstance(following, _Chunk)
                or following[0].job_type_id != type_id
                or len(following) > room
                or is_gathered(following[0])
                or sum(len(claim.arguments or "") for claim in chunk) >= BATCH_BYTES
                or len(split_by_tenant([chunk[0], following[0]])) > 1
            ):
                self._backlog.appendleft(following)
                break
            chunk += following
        return chunk
