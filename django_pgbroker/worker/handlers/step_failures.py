"""Decide when a step's failure has been handled: when code that can have seen it starts another step.

That step may be a compensation, so later attempts must take the same path instead of running the failed step again.
The tasks and threads that were running beside the failed step go on regardless, unless they catch its exception.
"""

import asyncio
import sys
import threading
from collections.abc import Set as AbstractSet
from contextlib import suppress
from contextvars import ContextVar, copy_context
from typing import Any, NamedTuple
from weakref import ref

type Task = asyncio.Task[Any]

#: The task that this code runs in or for, and the tasks that created it. A strong reference would be a cycle.
_lineage: ContextVar[tuple[ref[Task], ...]] = ContextVar("pgbroker_lineage", default=())


def create_task(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> Task:
    """The task factory of the handlers' loops. It records each task's creators, which asyncio doesn't do."""
    if options.get("context") is not None:  # Other code may be running in it.
        return asyncio.Task(coroutine, loop=loop, **options)
    task = asyncio.Task(coroutine, loop=loop, **options | {"context": copy_context()})
    task.get_context().run(_lineage.set, tuple(map(ref, (*_list_lineage(), task))))
    return task


def record_task() -> None:
    """Record the current task, which ``create_task()`` hasn't created."""
    _lineage.set(tuple(map(ref, _list_lineage())))


def _list_lineage() -> set[Task]:
    tasks = {each() for each in _lineage.get()}
    with suppress(RuntimeError):  # This thread has no loop.
        tasks.add(asyncio.current_task())
    return {task for task in tasks if task and not task.done()}


class _Failure(NamedTuple):
    error: BaseException
    #: The tasks or threads that were running in parallel.
    beside: AbstractSet[object]


class StepFailures:
    """The steps that have raised in this attempt, and whose failures are not saved yet."""

    def __init__(self) -> None:
        self._unsaved: dict[str, _Failure] = {}
        #: The ID of a sync handler's thread.
        self.thread = threading.get_ident()

    def add(self, name: str, error: BaseException) -> None:
        self._unsaved[name] = _Failure(error, self._list_beside())

    def _list_beside(self) -> AbstractSet[object]:
        if lineage := _list_lineage():
            return {task for each in lineage for task in asyncio.all_tasks(each.get_loop())} - lineage
        # A pool's thread is included, because it goes on with unrelated work after its own failure.
        others = {thread for thread in threading.enumerate() if thread.ident != self.thread}
        return others if threading.current_thread() in others else set()

    def remove(self, name: str) -> None:
        self._unsaved.pop(name, None)

    def find_handled(self, starting: str) -> dict[str, BaseException]:
        """Return the failures that the caller handles by starting a step. Retrying a failed step handles none."""
        if self._unsaved.pop(starting, None) or not self._unsaved:
            return {}
        runners, caught = _list_lineage() or (threading.current_thread(),), _list_caught()
        return {
            name: error
            for name, (error, beside) in list(self._unsaved.items())
            if beside.isdisjoint(runners) or id(error) in caught
        }


def _list_caught() -> set[int]:
    """Return the IDs of the exception that is being handled, and of its causes and members."""
    found, remaining = set(), [sys.exception()]
    while remaining:
        if (each := remaining.pop()) is not None and id(each) not in found:
            found.add(id(each))
            remaining += [each.__cause__, each.__context__]
            remaining += each.exceptions if isinstance(each, BaseExceptionGroup) else ()
    return found
