"""Run async handlers as tasks on an event loop."""

import asyncio
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context
from typing import Any

from asgiref.sync import ThreadSensitiveContext

from django_pgbroker import telemetry
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.stops import Stop
from django_pgbroker.worker.handlers.debugger import is_paused
from django_pgbroker.worker.handlers.hygiene import assign_sync_thread, enter_sync_context
from django_pgbroker.worker.handlers.interruption import StatementCanceller
from django_pgbroker.worker.handlers.logins import REST_SECONDS, SlotLogins
from django_pgbroker.worker.handlers.stacks import format_stacks
from django_pgbroker.worker.handlers.step_failures import create_task
from django_pgbroker.worker.pools.base import Running, pop_all
from django_pgbroker.worker.pools.sync_threads import SyncThreads, job_token

#: How often a loop records that it is running.
_HEARTBEAT_SECONDS = 0.25

#: Yield to running tasks after starting this many jobs.
_MAX_AT_ONCE = 50

#: A loop that is silent for this long is blocked by a handler.
_BLOCKED_SECONDS = 2.0


class LoopThread:
    """An event loop in a daemon thread. ``prepare`` sets the context variables for everything in the loop."""

    def __init__(self, number: int, prepare: Callable[[], object], default_executor: ThreadPoolExecutor) -> None:
        self.loop = asyncio.new_event_loop()
        self.loop.set_default_executor(default_executor)
        self.loop.set_task_factory(create_task)
        # Only a handler that is set runs in the failed task's context, which knows the job's secrets.
        self.loop.set_exception_handler(lambda loop, details: loop.default_exception_handler(details))
        #: The context of every callback in the loop.
        self.context = Context()
        self.context.run(prepare)
        self._heartbeat_at = time.monotonic()
        self._is_closing = False
        self._thread = threading.Thread(target=self._run, name=f"pgbroker-loop-{number}", daemon=True)

    def start(self) -> None:
        self._thread.start()

    @property
    def silent_seconds(self) -> float:
        """The time since the loop last ran its timer. Normally under a second."""
        return time.monotonic() - self._heartbeat_at

    @property
    def thread_id(self) -> int | None:
        return self._thread.ident

    def call(self, callback: Callable[..., object], *args: Any) -> None:
        """Schedule a callback from any thread. Does nothing if the loop is closed."""
        with suppress(RuntimeError):
            self.loop.call_soon_threadsafe(callback, *args, context=self.context)

    def close(self, timeout_seconds: float) -> None:
        """Cancel the tasks, give them half of the timeout to clean up, and stop. A blocked loop is left running."""
        self._is_closing = True
        self.call(lambda: self.loop.create_task(self._end(timeout_seconds / 2)))
        self._thread.join(timeout_seconds)

    async def _end(self, seconds: float) -> None:
        try:
            if tasks := asyncio.all_tasks() - {asyncio.current_task()}:
                for task in tasks:
                    task.cancel()
                await asyncio.wait(tasks, timeout=seconds)
            await self.loop.shutdown_asyncgens()
        finally:
            self.loop.stop()

    def _run(self) -> None:
        self._heartbeat()
        while True:
            try:
                self.loop.run_forever()
            except BaseException as error:  # For example, SystemExit from a task that a handler left behind.
                telemetry.error(
                    "async.loop_failed",
                    "A background task stopped the event loop. Restarting the loop.",
                    exc_info=error,
                )
            if self._is_closing:
                return

    def _heartbeat(self) -> None:
        self._heartbeat_at = time.monotonic()
        self.loop.call_later(_HEARTBEAT_SECONDS, self._heartbeat)


class _Entry:
    """A running job, its task and the loop that the task runs on."""

    __slots__ = ("begun_at", "claim", "is_stopped", "loop_thread", "task")

    def __init__(self, claim: ClaimedJob, loop_thread: LoopThread) -> None:
        self.claim = claim
        self.begun_at = time.monotonic()
        self.loop_thread = loop_thread
        self.task: asyncio.Task[Any] | None = None
        self.is_stopped = False


class AsyncioPool:
    """A ``Pool`` of tasks. Their synchronous code shares ``sync_threads`` threads. ``execute`` must not raise.

    A handler that never awaits blocks the loop. Once it is abandoned, new jobs start on a new loop.
    """

    kind = ExecutorKind.ASYNC
    has_paused_child = False

    def __init__(
        self,
        capacity: int,
        sync_threads: int,
        execute: Callable[[ClaimedJob], Awaitable[AttemptResult]],
        deliver: Callable[[AttemptResult], None],
        identify: Callable[[ClaimedJob], JobIdentity],
        *,
        logins: SlotLogins | None = None,
    ) -> None:
        self.capacity = capacity
        self._execute = execute
        self._deliver = deliver
        self._identify = identify
        self._backlog: deque[ClaimedJob] = deque()
        #: By fencing token. The code that removes an entry (its task, or ``abandon``) is responsible for the outcome.
        self._running: dict[int, _Entry] = {}
        self._hung: dict[int, _Entry] = {}
        self._statements = StatementCanceller()
        self._threads = SyncThreads(sync_threads, self._statements, lambda token: token in self._running, logins)
        self._logins = logins
        self._is_logging_in = False
        self._sensitive_context = ThreadSensitiveContext()
        assign_sync_thread(self._sensitive_context, self._threads.sensitive)
        self._loops: list[LoopThread] = []
        self._current_loop = self._make_loop()
        self._is_starting_jobs = False
        self._has_logged_block = False

    def _make_loop(self) -> LoopThread:
        loop_thread = LoopThread(len(self._loops), self._prepare_context, self._threads.default_executor)
        self._loops.append(loop_thread)
        return loop_thread

    def _prepare_context(self) -> None:
        """Send thread-sensitive ``sync_to_async`` calls to this pool's threads."""
        enter_sync_context(self._sensitive_context)

    def start(self) -> None:
        self._statements.start()
        self._threads.start()
        self._current_loop.start()

    def resize(self, capacity: int) -> None:
        self.capacity = capacity
        self._schedule_start()

    # -------------------------------------------------------------------------------------------- claims

    def give(self, claims: Sequence[ClaimedJob]) -> None:
        self._backlog.extend(claims)
        self._schedule_start()

    def _schedule_start(self) -> None:
        self._current_loop.call(self._start_jobs, self._current_loop)

    def take_backlog(self) -> list[ClaimedJob]:
        return pop_all(self._backlog)

    @property
    def backlog_size(self) -> int:
        return len(self._backlog)

    @property
    def hung_count(self) -> int:
        """Abandoned tasks, plus threads that are still running the synchronous code of a finished job."""
        return len(self._hung) + self._threads.hung_count

    def running(self) -> list[Running]:
        self._check_loop()
        return [Running(entry.claim, entry.begun_at) for entry in self._running.copy().values()]

    def running_ids(self) -> set[int]:
        return {entry.claim.id for entry in self._running.copy().values()}

    def lingering_tokens(self) -> set[int]:
        tasks = {token for token, entry in self._hung.copy().items() if not (entry.task and entry.task.done())}
        return tasks | self._threads.calling_tokens()

    def read_stacks(self, lease_tokens: Collection[int]) -> dict[int, str]:
        threads = {token: self._threads.find_thread_ids(token) for token in lease_tokens if token in self._running}
        return format_stacks(threads, {each.loop: each.thread_id for each in self._loops})

    # -------------------------------------------------------------------------------------------- stops

    def interrupt(self, lease_token: int, stop: Stop, *, is_last_call: bool) -> None:
        """Cancel the statement and the task. On the last call, also raise ``JobStopped`` in its synchronous code."""
        if (entry := self._running.get(lease_token)) is None:
            return
        entry.is_stopped = True
        if is_last_call:
            self._threads.throw(lease_token, stop)
        self._threads.cancel_statements(lease_token)
        entry.loop_thread.call(self._cancel, entry)

    def _cancel(self, entry: _Entry) -> None:
        if entry.task:
            entry.task.cancel()

    def abandon(self, lease_token: int) -> bool:
        if (entry := self._running.pop(lease_token, None)) is None:
            return False
        self._hung[lease_token] = entry
        self._check_loop()
        self._schedule_start()
        return True

    def _check_loop(self) -> None:
        """Warn once about a handler that blocks the loop, and replace the loop if that handler was abandoned."""
        loop_thread = self._current_loop
        seconds = loop_thread.silent_seconds
        if seconds < _BLOCKED_SECONDS or is_paused():
            self._has_logged_block = False
            return
        task = asyncio.current_task(loop_thread.loop)
        entries = [*self._running.copy().values(), *self._hung.copy().values()]
        if (entry := next((each for each in entries if each.task is task), None)) is None:
            return
        if not self._has_logged_block:
            self._has_logged_block = True
            message = (
                f"A handler has blocked the event loop for {seconds:.1f}s. Run it with executor='thread' or "
                "executor='process'."
            )
            telemetry.warning(
                "async.blocked", message, about=self._identify(entry.claim), token=entry.claim.lease_token
            )
        if entry.claim.lease_token in self._hung:
            self._current_loop = self._make_loop()
            self._is_starting_jobs = self._has_logged_block = self._is_logging_in = False
            self._current_loop.start()
            self._schedule_start()

    def close(self, timeout_seconds: float) -> None:
        until = time.monotonic() + timeout_seconds
        for loop_thread in self._loops:
            loop_thread.close(max(until - time.monotonic(), 0.0))
        self._threads.close(max(until - time.monotonic(), 0.0))
        self._statements.stop()

    # -------------------------------------------------------------------------------------------- in the loop

    def _start_jobs(self, loop_thread: LoopThread) -> None:
        """Start as many jobs as fit. Tasks start eagerly, so a handler that never waits finishes in this call."""
        if loop_thread is not self._current_loop:
            return
        self._is_starting_jobs = True
        for _ in range(_MAX_AT_ONCE):
            if len(self._running) >= self.capacity:
                break
            try:
                claim = self._backlog.popleft()
            except IndexError:
                break
            if (
                self._logins
                and self._logins.are_needed(claim)
                and not self._threads.reserve_connections(claim.lease_token, self._identify(claim))
            ):
                self._backlog.appendleft(claim)
                self._log_in(claim)
                break
            entry = self._running[claim.lease_token] = _Entry(claim, loop_thread)
            asyncio.Task(self._work(entry), loop=loop_thread.loop, context=loop_thread.context.copy(), eager_start=True)
        else:
            loop_thread.loop.call_soon(self._start_jobs, loop_thread, context=loop_thread.context)
            return
        self._is_starting_jobs = False

    def _log_in(self, claim: ClaimedJob) -> None:
        if not self._is_logging_in:
            self._is_logging_in = True
            self._threads.log_in(self._identify(claim)).add_done_callback(self._after_login)

    def _after_login(self, login: Future[bool]) -> None:
        """Called in the thread that has logged in."""
        assert self._logins is not None
        if is_refused := bool(login.exception()) or not login.result():
            self._logins.on_refusal()
        loop_thread = self._current_loop
        loop_thread.call(loop_thread.loop.call_later, REST_SECONDS if is_refused else 0, self._resume)

    def _resume(self) -> None:
        self._is_logging_in = False
        self._schedule_start()

    async def _work(self, entry: _Entry) -> None:
        entry.task = asyncio.current_task()
        token = entry.claim.lease_token
        job_token.set(token)
        result = await self._execute(entry.claim)
        is_tracked = self._running.pop(token, None) is not None
        self._threads.leave(token, is_stopped=entry.is_stopped)
        if not is_tracked:
            self._hung.pop(token, None)
        else:
            self._deliver(result)
        if not self._is_starting_jobs:
            self._is_starting_jobs = True
            self._schedule_start()
