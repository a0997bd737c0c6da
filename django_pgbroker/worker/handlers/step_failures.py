"""Decide when a step's failure has been handled: when the handler has caught it and starts another step.

That step may be a compensation, so later attempts must take the same path instead of running the failed step again.
A failure in a task or thread that the handler started may not have been caught yet, and others go on regardless.
"""

import asyncio
import sys
import threading
import traceback
from collections.abc import Iterator
from contextvars import ContextVar
from types import FrameType
from typing import Any, NamedTuple

type Task = asyncio.Task[Any]

#: The task that runs an async handler, as opposed to those that the handler starts.
handler_task: ContextVar[Task | None] = ContextVar("pgbroker_handler_task", default=None)


class _Failure(NamedTuple):
    error: BaseException
    runner: Task | int
    #: The tasks that were running beside it, as in ``asyncio.gather()``. They may not know of it.
    parallel: frozenset[Task]


class StepFailures:
    """The steps that have raised in this attempt, and whose failures are not saved yet."""

    def __init__(self) -> None:
        self._unsaved: dict[str, _Failure] = {}
        #: The thread of a sync handler.
        self.thread = threading.get_ident()

    def add(self, name: str, error: BaseException) -> None:
        """Add a failure. It replaces those of the steps inside this step, which run again if this one does."""
        runner, main = _find_runner(), handler_task.get()
        for inner, failure in list(self._unsaved.items()):
            if failure.runner == runner or failure.error is error:
                self.remove(inner)
        parallel = asyncio.all_tasks() - {runner, main} if not isinstance(runner, int) else ()
        self._unsaved[name] = _Failure(error, runner, frozenset(parallel))

    def remove(self, name: str) -> None:
        self._unsaved.pop(name, None)

    def find_handled(self) -> dict[str, BaseException]:
        """Return the failures that the caller handles by starting another step."""
        if not self._unsaved:
            return {}
        return {name: each.error for name, each in list(self._unsaved.items()) if self._is_caught(each)}

    def _is_caught(self, failure: _Failure) -> bool:
        runner, main = _find_runner(), handler_task.get() or self.thread
        if main in (runner, failure.runner) or _contains(sys.exception(), failure.error):
            return True
        # A thread pool reuses its threads, but a task that goes on has caught its own failure.
        are_tasks = not (isinstance(runner, int) or isinstance(failure.runner, int))
        if are_tasks and (runner is failure.runner or all(task.done() for task in failure.parallel)):
            return True
        # A traceback starts at the frame that the exception has reached.
        reached = getattr(failure.error.__traceback__, "tb_frame", None)
        return any(frame is reached for each in (main, *failure.parallel) for frame in _list_frames(each))


def _contains(raised: BaseException | None, error: BaseException) -> bool:
    found = [] if raised is None else [raised]
    for each in found:
        inner = (each.__cause__, each.__context__, *(each.exceptions if isinstance(each, BaseExceptionGroup) else ()))
        found += [other for other in inner if other is not None and not any(other is known for known in found)]
    return any(each is error for each in found)


def _list_frames(runner: Task | int) -> Iterator[FrameType]:
    """Yield the frames in which a thread or a task is waiting."""
    if isinstance(runner, int):
        if innermost := sys._current_frames().get(runner):
            yield from (frame for frame, _ in traceback.walk_stack(innermost))
        return
    coroutine: Any = runner.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        yield frame
        coroutine = coroutine.cr_await


def _find_runner() -> Task | int:
    """Return the current task, or else the thread's ID."""
    try:
        return asyncio.current_task() or threading.get_ident()
    except RuntimeError:
        return threading.get_ident()
