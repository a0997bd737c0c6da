"""Run the synchronous code of async handlers: ``sync_to_async`` and Django's async methods.

asgiref would use one thread for the whole process. Here jobs share several, and each job keeps to one of them.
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
)
from django_pgbroker.worker.handlers.interruption import Interruptible, StatementCanceller

#: The fencing token of the current job, or 0.
job_token: ContextVar[int] = ContextVar("pgbroker_job_token", default=0)

_ENDED = Stop(StopKind.CANCELLED, "job already finished")


class _Call(NamedTuple):
    token: int
    future: Future[Any]
    function: Callable[[], Any]


class _Seat:
    """The state of one thread, for other threads to read. A hung thread keeps its own."""

    def __init__(self) -> None:
        self.region = Interruptible()
        self.token = 0
        self.is_touched = False

    def is_in(self, token: int) -> bool:
        return self.token == token


class _SyncThread:
    """A queue of calls, served by a daemon thread that is replaced when it hangs."""

    def __init__(self, name: str, *, keeps_connections: bool) -> None:
        self.name = name
        self.load = 0
        self._keeps_connections = keeps_connections
        self._calls: SimpleQueue[_Call | None] = SimpleQueue()
        self.seat: _Seat | None = None
        self._thread: threading.Thread | None = None
        self._left: list[threading.Thread] = []

    @property
    def hung_count(self) -> int:
        self._left = [thread for thread in self._left if thread.is_alive()]
        return len(self._left)

    def submit(self, call: _Call) -> None:
        self._calls.put(call)
        if self.seat is None:
            self.begin_anew()

    def end_call(self) -> None:
        self.load -= 1

    def begin_anew(self) -> None:
        """Start a new thread. The previous one exits after its current call."""
        if self._thread is not None:
            self._left.append(self._thread)
        self.seat = _Seat()
        self._thread = threading.Thread(target=self._work, args=(self.seat,), name=self.name, daemon=True)
        self._thread.start()

    def close(self) -> None:
        if self.seat is not None:
            self._calls.put(None)

    def join(self, timeout_seconds: float) -> None:
        if self._thread is not None:
            self._thread.join(timeout_seconds)

    def _work(self, seat: _Seat) -> None:
        while seat is self.seat and (call := self._calls.get()):
            if call.future.set_running_or_notify_cancel():
                self._perform(call, seat)
        connections.close_all()

    def _perform(self, call: _Call, seat: _Seat) -> None:
        seat.is_touched = False
        seat.token = call.token
        try:
            value = self._call(call, seat)
        except BaseException as error:
            seat.token = 0
            call.future.set_exception(error)
        else:
            seat.token = 0
            call.future.set_result(value)

    def _call(self, call: _Call, seat: _Seat) -> Any:
        drop_dead_connections()
        process_id = os.getpid()
        try:
            try:
                seat.region.enter()
                value = call.function()
            finally:
                end_fork(process_id)
                seat.region.leave()
        except BaseException as error:
            self._clean_up(seat, error)
            raise
        if aliases := self._clean_up(seat):
            raise OpenTransaction(
                "Synchronous code called from an async handler left a transaction open on "
                f"{', '.join(aliases)}, so it was rolled back. Other jobs share this connection. Finish each "
                "transaction in the function that starts it."
            )
        return value

    def _clean_up(self, seat: _Seat, error: BaseException | None = None) -> list[str]:
        return clean_up_connections(error, closes_all=seat.is_touched or not self._keeps_connections)


class SyncThreads:
    """``count`` threads that keep their connections, and ``count`` more for ``asyncio.to_thread`` that do not."""

    def __init__(self, count: int, statements: StatementCanceller, is_running: Callable[[int], bool]) -> None:
        self._statements = statements
        self._is_running = is_running
        self._homes = [_SyncThread(f"pgbroker-sync-{each}", keeps_connections=True) for each in range(count)]
        self._others = [_SyncThread(f"pgbroker-loose-{each}", keeps_connections=False) for each in range(count)]
        self._home_of: dict[int, _SyncThread] = {}
        self._callers: set[int] = set()
        #: For thread-sensitive calls.
        self.sensitive: Executor = _Sensitive(self)
        #: For all other calls.
        self.loose: ThreadPoolExecutor = _Loose(self)

    def call_at_home(self, function: Callable[[], Any]) -> Future[Any]:
        """Run a function in the current job's thread, which is assigned on its first call."""
        token = job_token.get()
        if (home := self._home_of.get(token)) is None:
            home = min(self._homes, key=lambda thread: thread.load)
            if self._is_running(token):
                self._home_of[token] = home
                home.load += 1
        self._note_caller(token)
        call = _Call(token, Future(), function)
        home.submit(call)
        return call.future

    def call_elsewhere(self, function: Callable[[], Any]) -> Future[Any]:
        """Run a function in the least busy thread."""
        token = job_token.get()
        thread = min(self._others, key=lambda thread: thread.load)
        thread.load += 1
        self._note_caller(token)
        call = _Call(token, Future(), function)
        call.future.add_done_callback(lambda _: thread.end_call())
        thread.submit(call)
        return call.future

    def _note_caller(self, token: int) -> None:
        if self._is_running(token):
            self._callers.add(token)

    def leave(self, token: int) -> None:
        """Forget a finished job. A thread that is still running one of its calls is interrupted and replaced."""
        if token not in self._callers:
            return
        self._callers.discard(token)
        if home := self._home_of.pop(token, None):
            home.load -= 1
        for thread in self._threads_in(token):
            seat = thread.seat
            thread.begin_anew()
            self._throw(seat, token, _ENDED)

    def _threads_in(self, token: int) -> list[_SyncThread]:
        return [each for each in (*self._homes, *self._others) if each.seat is not None and each.seat.is_in(token)]

    def cancel_statements(self, token: int) -> None:
        """Cancel the job's statements. This can take a few seconds."""
        for thread in self._threads_in(token):
            if (seat := thread.seat) is not None:
                seat.region.run_inside(partial(self._cancel, seat), partial(seat.is_in, token))

    def _cancel(self, seat: _Seat, thread_id: int) -> None:
        seat.is_touched = True
        self._statements.cancel(thread_id)

    def throw(self, token: int, stop: Stop) -> None:
        for thread in self._threads_in(token):
            self._throw(thread.seat, token, stop)

    def _throw(self, seat: _Seat | None, token: int, stop: Stop) -> None:
        if seat is not None:
            seat.region.throw(stop, partial(seat.is_in, token))

    @property
    def hung_count(self) -> int:
        return sum(thread.hung_count for thread in (*self._homes, *self._others))

    def close(self, timeout_seconds: float) -> None:
        until = time.monotonic() + timeout_seconds
        for thread in (*self._homes, *self._others):
            thread.close()
        for thread in (*self._homes, *self._others):
            thread.join(max(until - time.monotonic(), 0.0))


class _Sensitive(Executor):
    """The executor for asgiref's thread-sensitive calls."""

    def __init__(self, threads: SyncThreads) -> None:
        self._threads = threads

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        return self._threads.call_at_home(partial(fn, *args, **kwargs))


class _Loose(ThreadPoolExecutor):
    """The loop's default executor, which must be a ``ThreadPoolExecutor``. It uses our daemon threads instead."""

    def __init__(self, threads: SyncThreads) -> None:
        super().__init__(max_workers=1)
        self._pgbroker_threads = threads

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        return self._pgbroker_threads.call_elsewhere(partial(fn, *args, **kwargs))
