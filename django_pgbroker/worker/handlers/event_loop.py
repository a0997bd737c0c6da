"""Run async handlers from threads without an event loop: in child processes, in tests, inline, or in a thread's slot.

``async_to_sync()`` would close its loop after each job, which breaks the clients that jobs share.
"""

import asyncio
import os
import threading
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from asgiref.sync import SyncToAsync, async_to_sync

from django_pgbroker.worker.handlers.step_failures import create_task

#: How long a handler gets to end once its caller has been interrupted.
_CANCEL_SECONDS = 5.0


class _Loops:
    """The loops of one process. The first is the only one, unless threads' slots run async handlers at once."""

    def __init__(self) -> None:
        self.process_id = os.getpid()
        self.lock = threading.Lock()
        #: Whether a slot is using each.
        self.is_taken: dict[asyncio.AbstractEventLoop, bool] = {}


#: The current job's unfinished calls of ``asyncio.to_thread()`` and the like.
_thread_calls: ContextVar[set[Future[Any]] | None] = ContextVar("pgbroker_thread_calls", default=None)


class _Executor(ThreadPoolExecutor):
    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future = super().submit(fn, *args, **kwargs)
        if (calls := _thread_calls.get()) is not None:
            calls.add(future)
            future.add_done_callback(calls.discard)
        return future


_loops = _Loops()
_thread = threading.local()


def allow_blocking() -> None:
    """Give this thread's async handlers a loop that no other slot uses meanwhile. That is why they ask for a thread."""
    _thread.may_block = True


def call_async(function: Callable[..., Awaitable[Any]], options: Mapping[str, Any], *args: Any) -> Any:
    """Like ``async_to_sync(function)``, but on a loop that stays open. ``sync_to_async()`` returns to this thread."""
    calls: set[Future[Any]] = set()
    token = _thread_calls.set(calls)
    try:
        return _call_on_loop(function, options, args)
    except BaseException:
        # A thread can't be cancelled, and a retry must not run beside it.
        while wait(calls.copy(), 0.1).not_done:
            continue
        raise
    finally:
        _thread_calls.reset(token)


def _call_on_loop(function: Callable[..., Awaitable[Any]], options: Mapping[str, Any], args: tuple[Any, ...]) -> Any:
    tasks: list[asyncio.Task[Any]] = []
    # asgiref uses the loop that it finds here, as it does inside sync_to_async().
    outer = vars(SyncToAsync.threadlocal).copy()
    with _take_loop() as loop:
        vars(SyncToAsync.threadlocal).update(main_event_loop=loop, main_event_loop_pid=os.getpid(), task_context=tasks)
        try:
            return async_to_sync(function)(*args, **options)
        finally:
            vars(SyncToAsync.threadlocal).clear()
            vars(SyncToAsync.threadlocal).update(outer)
            if tasks:
                _cancel(loop, tasks)


def _cancel(loop: asyncio.AbstractEventLoop, tasks: list[asyncio.Task[Any]]) -> None:
    """The caller was interrupted. A handler that doesn't end may be blocking its loop, so drop that."""
    try:
        for task in tasks.copy():
            loop.call_soon_threadsafe(task.cancel)
        until = time.monotonic() + _CANCEL_SECONDS
        while tasks and time.monotonic() < until:
            time.sleep(0.01)
    finally:
        if tasks:
            _loops.is_taken.pop(loop, None)


@contextmanager
def _take_loop() -> Iterator[asyncio.AbstractEventLoop]:
    global _loops  # noqa: PLW0603
    if _loops.process_id != os.getpid():  # A fork has no thread that runs them.
        _loops = _Loops()
    may_block, is_taken = getattr(_thread, "may_block", False), _loops.is_taken
    with _loops.lock:
        loop = next((each for each in [*is_taken] if not is_taken.get(each, True)), None) or _start_loop()
        is_taken[loop] = may_block
    try:
        yield loop
    finally:
        if may_block and loop in is_taken:
            is_taken[loop] = False


def _start_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    loop.set_default_executor(_Executor())
    loop.set_task_factory(create_task)
    # Only a handler that is set runs in the failed task's context, which knows the job's secrets.
    loop.set_exception_handler(lambda loop, details: loop.default_exception_handler(details))
    threading.Thread(target=_run, args=(loop,), name="pgbroker-loop", daemon=True).start()
    return loop


def _run(loop: asyncio.AbstractEventLoop) -> None:
    while True:
        try:
            loop.run_forever()
        except BaseException:  # noqa: S112 - SystemExit from a task that a handler left behind
            continue
