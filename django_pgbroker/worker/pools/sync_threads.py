"""Run the synchronous code of async handlers: ``sync_to_async`` and Django's async methods.

asgiref would use one thread for the whole process. Here jobs share several, and each job is pinned to one of them.
"""

import asyncio
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextvars import ContextVar
from functools import partial
from queue import SimpleQueue
from typing import Any

from django.db import connections

from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.worker.handlers.hygiene import (
    OpenTransaction,
    clean_up_connections,
    drop_dead_connections,
    end_fork,
    wait_for_work,
)
from django_pgbroker.worker.handlers.interruption import Interruptible, StatementCanceller
from django_pgbroker.worker.handlers.shared_threads import SharedThread

#: The fencing token of the current job, or 0.
job_token: ContextVar[int] = ContextVar("pgbroker_job_token", default=0)

_JOB_FINISHED = Stop(StopKind.CANCELLED, "job already finished")


class _Call(Future[Any]):
    """One call and its result. ``on_late_cancel`` is called if it is cancelled after a thread has taken it."""

    def __init__(self, token: int, function: Callable[[], Any]) -> None:
        super().__init__()
        self.token = token
        self.function = function
        self.region = Interruptible()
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
        self.load = 0
        self._jobs = SharedThread(is_running)
        self._keeps_connections = keeps_connections
        self._calls: SimpleQueue[_Call | None] = SimpleQueue()
        #: The call that the current thread has taken.
        self.call: _Call | None = None
        #: Keeps a thread from being replaced once it has finished its call, because it may already be taking the next.
        self._replacing = threading.Lock()
        self._thread: threading.Thread | None = None
        self._abandoned: list[threading.Thread] = []

    @property
    def hung_count(self) -> int:
        self._abandoned = [thread for thread in self._abandoned if thread.is_alive()]
        return len(self._abandoned)

    def submit(self, call: _Call) -> None:
        self._calls.put(call)
        if self._thread is None:
            self._start_thread()

    def end_call(self) -> None:
        self.load -= 1

    def stop(self, call: _Call) -> None:
        """Interrupt a call once, and replace its thread in case it doesn't end. That thread exits after the call."""
        with self._replacing:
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
        while self._thread is threading.current_thread() and (call := wait_for_work(self._calls, time.monotonic())):
            self.call = call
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
        with self._replacing:
            if self.call is call:
                self.call = None

    def _call(self, call: _Call) -> Any:
        self._jobs.switch_to(call.token)
        drop_dead_connections()
        process_id = os.getpid()
        try:
            try:
                call.region.enter()
                # Checked inside the region, so that a cancelled call either doesn't start or can be interrupted.
                with self._jobs.keeping_settings(call.token):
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

    def __init__(self, count: int, statements: StatementCanceller, is_running: Callable[[int], bool]) -> None:
        self._statements = statements
        self._is_running = is_running
        self._sensitive_threads = [
            _SyncThread(f"pgbroker-sync-{each}", is_running, keeps_connections=True) for each in range(count)
        ]
        self._other_threads = [
            _SyncThread(f"pgbroker-loose-{each}", is_running, keeps_connections=False) for each in range(count)
        ]
        self._pinned: dict[int, _SyncThread] = {}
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

    def call_in_pinned_thread(self, function: Callable[[], Any]) -> Future[Any]:
        """Run a function in the current job's thread, which is assigned on its first call."""
        token = job_token.get()
        if (pinned := self._pinned.get(token)) is None:
            pinned = min(self._sensitive_threads, key=lambda thread: thread.load)
            if self._is_running(token):
                self._pinned[token] = pinned
                pinned.load += 1
        return self._submit(pinned, _Call(token, function))

    def call_in_any_thread(self, function: Callable[[], Any]) -> Future[Any]:
        """Run a function in the least busy thread."""
        token = job_token.get()
        thread = min(self._other_threads, key=lambda thread: thread.load)
        thread.load += 1
        call = _Call(token, function)
        call.add_done_callback(lambda _: thread.end_call())
        return self._submit(thread, call)

    def _submit(self, thread: _SyncThread, call: _Call) -> Future[Any]:
        if self._is_running(call.token):
            self._callers.add(call.token)
            call.on_late_cancel = partial(self._stop_if_leaving, thread)
        thread.submit(call)
        return call

    def _stop_if_leaving(self, thread: _SyncThread, call: _Call) -> None:
        """A task can end before its cancellation reaches its call. ``leave`` misses a call that starts in between."""
        if call.token in self._leaving:
            self._stop(thread, call)

    def leave(self, token: int, *, is_stopped: bool) -> None:
        """Stop tracking a finished job. A thread that is still running one of its calls is interrupted and replaced."""
        if token not in self._callers:
            return
        self._callers.discard(token)
        self._leaving[token] = is_stopped
        asyncio.get_running_loop().call_soon(self._leaving.pop, token, None)
        if pinned := self._pinned.pop(token, None):
            pinned.load -= 1
            if not pinned.load:  # Release the job's locks now. A call of no job ends the sessions.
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
        until = time.monotonic() + timeout_seconds
        for thread in (*self._sensitive_threads, *self._other_threads):
            thread.close()
        for thread in (*self._sensitive_threads, *self._other_threads):
            thread.join(max(until - time.monotonic(), 0.0))


class _Executor(ThreadPoolExecutor):
    """Passes each call to one of our daemon threads. A loop's default executor must be a ``ThreadPoolExecutor``."""

    def __init__(self, call: Callable[[Callable[[], Any]], Future[Any]]) -> None:
        super().__init__(max_workers=1)
        self._pgbroker_call = call

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        return self._pgbroker_call(partial(fn, *args, **kwargs))
