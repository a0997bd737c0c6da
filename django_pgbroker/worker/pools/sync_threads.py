"""Run the synchronous code of async handlers: ``sync_to_async`` and Django's async methods.

asgiref would use one thread for the whole process. Here jobs share several. A job stays in one of them, unless it would
wait there while another is idle, and has left nothing in its database sessions.
"""

import asyncio
import math
import os
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextvars import ContextVar
from functools import partial
from itertools import cycle
from queue import SimpleQueue
from typing import Any

from django.db import connections

from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.worker.handlers.hygiene import (
    OpenTransaction,
    clean_up_connections,
    drop_dead_connections,
    end_fork,
    wait_for_work,
)
from django_pgbroker.worker.handlers.interruption import Interruptible, StatementCanceller
from django_pgbroker.worker.handlers.logins import TEST_SECONDS, SlotLogins
from django_pgbroker.worker.handlers.shared_threads import SharedThread

#: The fencing token of the current job, or 0.
job_token: ContextVar[int] = ContextVar("pgbroker_job_token", default=0)

_JOB_FINISHED = Stop(StopKind.CANCELLED, "job already finished")

#: How long a call waits for its thread before it moves to an idle one.
_MOVE_SECONDS = 0.02


class _Call(Future[Any]):
    """One call and its result. ``on_late_cancel`` is called if it is cancelled after a thread has taken it."""

    def __init__(self, token: int, function: Callable[[], Any]) -> None:
        super().__init__()
        self.token = token
        self.function = function
        self.region = Interruptible()
        self.submitted_at = time.monotonic()
        self.thread: _SyncThread | None = None
        self.on_late_cancel: Callable[[_Call], None] | None = None
        self.is_cancel_requested = False
        self.is_statement_cancelled = False
        self.is_stopped = False

    def cancel(self) -> bool:
        self.is_cancel_requested = True
        is_cancelled = super().cancel()
        if not is_cancelled and self.on_late_cancel:
            self.on_late_cancel(self)
        return is_cancelled


class _SyncThread:
    """A queue of calls, served by a daemon thread that is replaced when it hangs."""

    def __init__(self, name: str, is_running: Callable[[int], bool], *, keeps_connections: bool) -> None:
        self.name = name
        #: How many running jobs are pinned here.
        self.load = 0
        #: When its connections were last known to work.
        self.tested_at = -math.inf
        #: The calls that no thread has taken, in order. Each is also in ``_calls``.
        self.waiting: dict[_Call, None] = {}
        self.jobs = SharedThread(is_running)
        self._keeps_connections = keeps_connections
        self._calls: SimpleQueue[_Call | None] = SimpleQueue()
        #: The call that the current thread has taken.
        self.call: _Call | None = None
        #: Held to change ``call``, so that a call isn't moved, nor a thread replaced, once the thread takes the next.
        self.lock = threading.Lock()
        self._thread: threading.Thread | None = None
        self._abandoned: list[threading.Thread] = []

    @property
    def hung_count(self) -> int:
        self._abandoned = [thread for thread in self._abandoned if thread.is_alive()]
        return len(self._abandoned)

    @property
    def backlog(self) -> int:
        return len(self.waiting) + (self.call is not None)

    @property
    def is_connected(self) -> bool:
        return time.monotonic() - self.tested_at < TEST_SECONDS

    @property
    def is_current(self) -> bool:
        return self._thread is threading.current_thread()

    def submit(self, call: _Call) -> None:
        call.thread, self.waiting[call] = self, None
        self._calls.put(call)
        if self._thread is None:
            self._start_thread()

    def stop(self, call: _Call) -> None:
        """Interrupt a call once, and replace its thread in case it doesn't end. That thread exits after the call."""
        with self.lock:
            if self.call is call and self._thread is not None:
                self.call = None
                self._abandoned.append(self._thread)
                self._start_thread()
        call.is_stopped = call.is_stopped or call.region.throw(_JOB_FINISHED, call.running)

    def _start_thread(self) -> None:
        self._thread = threading.Thread(target=self._work, name=self.name, daemon=True)
        self._thread.start()

    def close(self) -> None:
        if self._thread is not None:
            self._calls.put(None)

    def join(self, timeout_seconds: float) -> None:
        if self._thread is not None:
            self._thread.join(timeout_seconds)

    def _work(self) -> None:
        while self.is_current and (call := wait_for_work(self._calls, time.monotonic(), lambda: self.load)):
            with self.lock:
                if call not in self.waiting:
                    continue
                self.call = call
                del self.waiting[call]
            if call.set_running_or_notify_cancel():
                self._perform(call)
            else:
                self._forget(call)
        connections.close_all()

    def _perform(self, call: _Call) -> None:
        try:
            value = self._call(call)
        except BaseException as error:
            self._forget(call)
            call.set_exception(error)
        else:
            self._forget(call)
            call.set_result(value)

    def _forget(self, call: _Call) -> None:
        with self.lock:
            if self.call is call:
                self.call = None

    def _call(self, call: _Call) -> Any:
        self.jobs.switch_to(call.token)
        drop_dead_connections()
        process_id = os.getpid()
        try:
            try:
                call.region.enter()
                # Checked inside the region, so that a cancelled call either doesn't start or can be interrupted.
                with self.jobs.keeping_settings(call.token):
                    try:
                        value = None if call.is_cancel_requested else call.function()
                    finally:
                        end_fork(process_id)
            finally:
                call.region.leave()
        except BaseException as error:
            call.region.leave()  # An interrupt can arrive in the block above, just before it leaves.
            self._clean_up(call, error)
            raise
        if aliases := self._clean_up(call):
            raise OpenTransaction(
                "Synchronous code called from an async handler left a transaction open on "
                f"{', '.join(aliases)}, so it was rolled back. Other jobs share this connection. Finish each "
                "transaction in the function that starts it."
            )
        return value

    def _clean_up(self, call: _Call, error: BaseException | None = None) -> list[str]:
        closes_all = call.is_statement_cancelled or not self._keeps_connections
        return clean_up_connections(error, closes_all=closes_all, ends_job=False)


class SyncThreads:
    """``count`` threads that keep their connections, and ``count`` more for ``asyncio.to_thread`` that do not."""

    def __init__(
        self,
        count: int,
        statements: StatementCanceller,
        is_running: Callable[[int], bool],
        logins: SlotLogins | None = None,
    ) -> None:
        self._logins = logins
        self._statements = statements
        self._is_running = is_running
        self._sensitive_threads = [
            _SyncThread(f"pgbroker-sync-{each}", is_running, keeps_connections=True) for each in range(count)
        ]
        self._other_threads = [
            _SyncThread(f"pgbroker-loose-{each}", is_running, keeps_connections=False) for each in range(count)
        ]
        self._pinned: dict[int, _SyncThread] = {}
        #: The jobs that can only use a thread whose connections work.
        self._needing_connections: dict[int, JobIdentity] = {}
        #: Held to pin a job, and to add or move its calls.
        self._pinning = threading.RLock()
        self._has_waiting = threading.Event()
        self._is_closed = False
        self._balancer = threading.Thread(target=self._balance, name="pgbroker-sync-balancer", daemon=True)
        self._callers: set[int] = set()
        #: The calls of finished jobs that are still running.
        self._stopped_calls: set[_Call] = set()
        #: Jobs that have just finished, until the loop has delivered the cancellations that they requested.
        #: The value says whether the worker stopped the job.
        self._leaving: dict[int, bool] = {}
        #: For thread-sensitive calls.
        self.sensitive: Executor = _Executor(self.call_in_pinned_thread)
        #: For all other calls.
        self.default_executor: ThreadPoolExecutor = _Executor(self.call_in_any_thread)

    def start(self) -> None:
        self._balancer.start()

    def call_in_pinned_thread(self, function: Callable[[], Any]) -> Future[Any]:
        """Run a function in the current job's thread, which is assigned on its first call."""
        token = job_token.get()
        with self._pinning:
            if (pinned := self._pinned.get(token)) is None:
                pinned = _find_least_busy(self._sensitive_threads)
                if self._is_running(token):
                    self._pin(token, pinned)
            elif pinned.is_current:
                raise RuntimeError("asyncio.run() inside sync_to_async() would deadlock. Use async_to_sync() there.")
            return self._submit(pinned, _Call(token, function))

    def call_in_any_thread(self, function: Callable[[], Any]) -> Future[Any]:
        """Run a function in the least busy thread."""
        return self._submit(_find_least_busy(self._other_threads), _Call(job_token.get(), function))

    def _submit(self, thread: _SyncThread, call: _Call) -> Future[Any]:
        if self._is_running(call.token):
            self._callers.add(call.token)
            call.on_late_cancel = self._stop_if_leaving
        thread.submit(call)
        if thread.backlog > 1 and not self._has_waiting.is_set():
            self._has_waiting.set()
        return call

    def _pin(self, token: int, thread: _SyncThread) -> None:
        if previous := self._pinned.get(token):
            previous.load -= 1
        self._pinned[token] = thread
        thread.load += 1

    def reserve_connections(self, token: int, about: JobIdentity) -> bool:
        """Pin a job that is about to start to a thread whose connections work. Return ``False`` if none is known."""
        with self._pinning:
            if connected := [thread for thread in self._sensitive_threads if thread.is_connected]:
                self._pin(token, _find_least_busy(connected))
                self._needing_connections[token] = about
        return bool(connected)

    def log_in(self, about: JobIdentity, thread: _SyncThread | None = None) -> Future[Any]:
        """Test a thread's connections. The result says whether they work. Those that did last time come first."""
        with self._pinning:
            thread = thread or min(self._sensitive_threads, key=lambda each: (each.backlog, -each.tested_at))
            return self._submit(thread, _Call(0, partial(self._test, about)))

    def _test(self, about: JobIdentity) -> bool:
        assert self._logins is not None
        is_working = self._logins.log_in(about)
        for thread in self._sensitive_threads:
            if thread.is_current:
                thread.tested_at = time.monotonic() if is_working else -math.inf
        return is_working

    def _balance(self) -> None:
        while self._has_waiting.wait():
            self._has_waiting.clear()
            if self._is_closed:  # Checked after clear(), which could otherwise discard the wakeup from close().
                return
            time.sleep(_MOVE_SECONDS)
            for threads in (self._sensitive_threads, self._other_threads):
                with self._pinning:
                    self._move_calls(threads)
                if any(thread.waiting for thread in threads):
                    self._has_waiting.set()

    def _move_calls(self, threads: Sequence[_SyncThread]) -> None:
        """Share the calls that have waited among the idle threads. The calls of one job stay together."""
        if not (idle := [thread for thread in threads if not thread.backlog]):
            return
        connected = [thread for thread in idle if thread.is_connected]
        targets, due_at = {False: cycle(idle), True: cycle(connected)}, time.monotonic() - _MOVE_SECONDS
        held_back: JobIdentity | None = None
        for source in (thread for thread in threads if thread not in idle):
            with source.lock:
                for call in [*source.waiting]:
                    pinned = target = self._pinned.get(call.token) if threads is self._sensitive_threads else None
                    if pinned in (None, source):
                        if call.submitted_at > due_at or (pinned and _is_bound(call.token, source)):
                            continue
                        needing = self._needing_connections.get(call.token) if pinned else None
                        if (target := next(targets[bool(needing)], None)) is None:
                            held_back = needing
                            continue
                    assert target is not None
                    if pinned:
                        self._pin(call.token, target)
                    del source.waiting[call]
                    target.submit(call)
        if held_back:
            for thread in idle:
                self.log_in(held_back, thread)

    def _stop_if_leaving(self, call: _Call) -> None:
        """A task can end before its cancellation reaches its call. ``leave`` misses a call that starts in between."""
        if call.token in self._leaving and call.thread:
            self._stop(call.thread, call)

    def leave(self, token: int, *, is_stopped: bool) -> None:
        """Stop tracking a finished job. A thread that is still running one of its calls is interrupted and replaced."""
        if pinned := self._pinned.get(token):
            with self._pinning:
                pinned = self._pinned.pop(token)
                pinned.load -= 1
                self._needing_connections.pop(token, None)
        if token not in self._callers:
            return
        self._callers.discard(token)
        self._leaving[token] = is_stopped
        asyncio.get_running_loop().call_soon(self._leaving.pop, token, None)
        if pinned and not pinned.load:  # Release the job's locks now. A call of no job ends the sessions.
            pinned.submit(_Call(0, lambda: None))
        for thread, call in self._find_calls(token):
            self._stop(thread, call)

    def _stop(self, thread: _SyncThread, call: _Call) -> None:
        self._stopped_calls.add(call)
        call.add_done_callback(lambda _: self._stopped_calls.discard(call))
        thread.stop(call)
        # A call that started after the worker's cancel request gets its own, because a query can hold the interrupt
        # back. A second request, or one after the interrupt, could cancel a query that cleans up.
        if self._leaving[call.token] and call.is_cancel_requested and not call.is_statement_cancelled:
            call.is_statement_cancelled = True
            self._statements.cancel_inside(call.region, lambda: call.region.is_pending)

    def _find_calls(self, token: int) -> list[tuple[_SyncThread, _Call]]:
        threads = (*self._sensitive_threads, *self._other_threads)
        return [(thread, call) for thread in threads if (call := thread.call) and call.token == token]

    def calling_tokens(self) -> set[int]:
        """Return the fencing tokens of the jobs that have a call in a thread, even in one that was replaced."""
        calls = [thread.call for thread in (*self._sensitive_threads, *self._other_threads)]
        return {call.token for call in (*calls, *self._stopped_calls.copy()) if call}

    def find_thread_ids(self, token: int) -> list[int | None]:
        return [call.region.thread_id for _, call in self._find_calls(token)]

    def cancel_statements(self, token: int) -> None:
        """Cancel the job's statements. This can take a few seconds."""
        for _, call in self._find_calls(token):
            call.region.run_inside(partial(self._cancel, call), call.running)

    def _cancel(self, call: _Call, thread_id: int) -> None:
        call.is_statement_cancelled = True
        self._statements.cancel(thread_id)

    def throw(self, token: int, stop: Stop) -> None:
        for _, call in self._find_calls(token):
            call.region.throw(stop, call.running)

    @property
    def hung_count(self) -> int:
        return sum(thread.hung_count for thread in (*self._sensitive_threads, *self._other_threads))

    def close(self, timeout_seconds: float) -> None:
        until, self._is_closed = time.monotonic() + timeout_seconds, True
        self._has_waiting.set()
        for thread in (*self._sensitive_threads, *self._other_threads):
            thread.close()
        for thread in (*self._sensitive_threads, *self._other_threads):
            thread.join(max(until - time.monotonic(), 0.0))
        if self._balancer.is_alive():
            self._balancer.join(max(until - time.monotonic(), 0.0))


def _find_least_busy(threads: Sequence[_SyncThread]) -> _SyncThread:
    return min(threads, key=lambda thread: (thread.backlog, thread.load))


def _is_bound(token: int, thread: _SyncThread) -> bool:
    return (thread.call is not None and thread.call.token == token) or thread.jobs.has_session_of(token)


class _Executor(ThreadPoolExecutor):
    """Passes each call to one of our daemon threads. A loop's default executor must be a ``ThreadPoolExecutor``."""

    def __init__(self, call: Callable[[Callable[[], Any]], Future[Any]]) -> None:
        super().__init__(max_workers=1)
        self._pgbroker_call = call

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        return self._pgbroker_call(partial(fn, *args, **kwargs))
