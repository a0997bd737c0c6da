"""Decide when a step's failure has been handled: when the handler goes on to another step.

That step may be a compensation, so later attempts must take the same path instead of running the failed step again.
"""

import asyncio
import sys
import threading
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Any, NamedTuple

type Task = asyncio.Task[Any]

#: The task that runs an async handler, as opposed to those that the handler starts.
handler_task: ContextVar[Task | None] = ContextVar("pgbroker_handler_task", default=None)


async def run_as_handler(function: Callable[..., Awaitable[Any]], /, *args: Any, **options: Any) -> Any:
    token = handler_task.set(asyncio.current_task())
    try:
        return await function(*args, **options)
    finally:
        handler_task.reset(token)


class _Failure(NamedTuple):
    error: BaseException
    runner: Task | int
    #: The tasks that were running beside it, as in ``asyncio.gather()``. Their next steps are no reaction to it.
    parallel: frozenset[Task]


class StepFailures:
    """The steps that have raised in this attempt, and whose failures are not saved yet."""

    def __init__(self) -> None:
        self._unsaved: dict[str, _Failure] = {}

    def add(self, name: str, error: BaseException) -> None:
        """Add a failure. It replaces those of the steps inside this step, which run again if this one does."""
        runner, main = _find_runner(), handler_task.get()
        for inner, failure in list(self._unsaved.items()):
            if failure.runner == runner or failure.error is error:
                self.remove(inner)
        parallel = asyncio.all_tasks() - {runner, main} if main and not isinstance(runner, int) else ()
        self._unsaved[name] = _Failure(error, runner, frozenset(parallel))

    def remove(self, name: str) -> None:
        self._unsaved.pop(name, None)

    def find_handled(self) -> dict[str, BaseException]:
        """Return the failures that the caller handles by starting another step."""
        if not self._unsaved:
            return {}
        runner = None if sys.exception() else _find_runner()
        return {name: each.error for name, each in list(self._unsaved.items()) if runner not in each.parallel}


def _find_runner() -> Task | int:
    """Return the current task, or else the thread's ID."""
    try:
        return asyncio.current_task() or threading.get_ident()
    except RuntimeError:
        return threading.get_ident()
