"""Run the synchronous code of async handlers: ``sync_to_async`` and Django's async methods.

asgiref would use one thread for the whole process. Here jobs share several, and each job is pinned to one of them.
"""

import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextvars import ContextVar
from functools import partial
from queue import SimpleQueue
from typing import Any, NamedTuple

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

#: The fencing token of the current job, or 0.
job_token: ContextVar[int] = ContextVar("pgbroker_job_token", default=0)

_JOB_FINISHED = Stop(StopKind.CANCELLED, "job already finished")


class _Call(NamedTuple):
    token: int
    future: Future[Any]
    function: Callable[[], Any]


class _ThreadState:
    """The state of one thread, for other threads to read. When a thread hangs, its replacement gets a new one."""

    def __init__(self) -> None:
        self.region = Interruptible()
        self.token = 0
        self.is_cancelled = False

    def is_running_job(self, token: int) -> bool:
        return self.token == token


class _SyncThread:
    """A queue of calls, served by a daemon thread that is replaced when it hangs."""

    def __init__(self, name: str, *, keeps_connections: bool) -> None:
        self.name = name
        self.load = 0
        self._keeps_connections = keeps_connections
        self._calls: SimpleQueue[_Call | None] = SimpleQueue()
        self.state: _ThreadState | None = None
        self._thread: threading.Thread | None = None
        self._abandoned: list[threading.Thread] = []

    @property
    def hung_count(self) -> int:
        self._abandoned = [thread for thread in self._abandoned if thread.is_alive()]
        return len(self._abandoned)

    def submit(self, call: _Call) -> None:
        self._calls.put(call)
        if self.state is None:
            self.start_new_thread()

    def end_call(self) -> None:
        self.load -= 1

    def start_new_thread(self) -> None:
        """Start a new thread. The previous one exits after its current call."""
        if self._thread is not None:
            self._abandoned.append(self._thread)
        self.state = _ThreadState()
        self._thread = threading.Thread(target=self._work, args=(self.state,), name=self.name, daemon=True)
        self._thread.start()

    def close(self) -> None:
        if self.state is not None:
            self._calls.put(None)

    def join(self, timeout_seconds: float) -> None:
        if self._thread is not None:
            self._thread.join(timeout_seconds)

    def _work(self, state: _ThreadState) -> None:
        while state is self.state and (call := wait_for_work(self._calls, time.monotonic())):
            if call.future.set_running_or_notify_cancel():
                self._perform(call, state)
        connections.close_all()

    def _perform(self, call: _Call, state: _ThreadState) -> None:
        state.is_cancelled = False
        state.token = call.token
        try:
            value = self._call(call, state)
        except BaseException as error:
            state.token = 0
            call.future.set_exception(error)
        else:
            state.token = 0
            call.future.set_result(value)

    def _call(self, call: _Call, state: _ThreadState) -> Any:
        drop_dead_connections()
        process_id = os.getpid()
        try:
            try:
                state.region.enter()
                value = call.function()
            finally:
                end_fork(process_id)
                state.region.leave()
        except BaseException as error:
            self._clean_up(state, error)
            raise
        if aliases := self._clean_up(state):
            raise OpenTransaction(
                "Synchronous code called from an async handler left a transaction open on "
                f"{', '.join(aliases)}, so it was rolled back. Other jobs share this connection. Finish each "
                "transaction in the function that starts it."
            )
        return value

    def _clean_up(self, state: _ThreadState, error: BaseException | None = None) -> list[str]:
        return clean_up_connections(error, closes_all=state.is_cancelled or not self._keeps_connections)


class SyncThreads:
    """``count`` threads that keep their connections, and ``count`` more for ``asyncio.to_thread`` that do not."""

    def __init__(self, count: int, statements: StatementCanceller, is_running: Callable[[int], bool]) -> None:
        self._statements = statements
        self._is_running = is_running
        self._sensitive_threads = [
            _SyncThread(f"pgbroker-sync-{each}", keeps_connections=True) for each in range(count)
        ]
        self._other_threads = [_SyncThread(f"pgbroker-loose-{each}", keeps_connections=False) for each in range(count)]
        self._pinned: dict[int, _SyncThread] = {}
        self._callers: set[int] = set()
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
        self._track_caller(token)
        call = _Call(token, Future(), function)
        pinned.submit(call)
        return call.future

    def call_in_any_thread(self, function: Callable[[], Any]) -> Future[Any]:
        """Run a function in the least busy thread."""
        token = job_token.get()
        thread = min(self._other_threads, key=lambda thread: thread.load)
        thread.load += 1
        self._track_caller(token)
        call = _Call(token, Future(), function)
        call.future.add_done_callback(lambda _: thread.end_call())
        thread.submit(call)
        return call.future

    def _track_caller(self, token: int) -> None:
        if self._is_running(token):
            self._callers.add(token)

    def leave(self, token: int) -> None:
        """Stop tracking a finished job. A thread that is still running one of its calls is interrupted and replaced."""
        if token not in self._callers:
            return
        self._callers.discard(token)
        if pinned := self._pinned.pop(token, None):
            pinned.load -= 1
        for thread in self._threads_running(token):
            state = thread.state
            thread.start_new_thread()
            self._throw(state, token, _JOB_FINISHED)

    def _threads_running(self, token: int) -> list[_SyncThread]:
        return [
            each
            for each in (*self._sensitive_threads, *self._other_threads)
            if each.state is not None and each.state.is_running_job(token)
        ]

    def find_thread_ids(self, token: int) -> list[int | None]:
        return [state.region.thread_id for thread in self._threads_running(token) if (state := thread.state)]

    def cancel_statements(self, token: int) -> None:
        """Cancel the job's statements. This can take a few seconds."""
        for thread in self._threads_running(token):
            if (state := thread.state) is not None:
                state.region.run_inside(partial(self._cancel, state), partial(state.is_running_job, token))

    def _cancel(self, state: _ThreadState, thread_id: int) -> None:
        state.is_cancelled = True
        self._statements.cancel(thread_id)

    def throw(self, token: int, stop: Stop) -> None:
        for thread in self._threads_running(token):
            self._throw(thread.state, token, stop)

    def _throw(self, state: _ThreadState | None, token: int, stop: Stop) -> None:
        if state is not None:
            state.region.throw(stop, partial(state.is_running_job, token))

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
