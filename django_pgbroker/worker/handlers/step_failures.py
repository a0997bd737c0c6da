"""Decide when a step's failure has been handled: when code that has received its exception starts another step.

That step may be a compensation, so later attempts must take the same path instead of running the failed step again.
Parallel code that knows nothing of the exception goes on regardless.
"""

import asyncio
import sys
import threading
from contextlib import suppress
from contextvars import ContextVar, copy_context
from dataclasses import dataclass
from typing import Any
from weakref import WeakValueDictionary, ref


@dataclass(eq=False)
class _Failure:
    error: BaseException
    #: The threads at the time, if sync code of the handler has received the error. It has started any others since.
    threads: list[threading.Thread] | None = None


#: Unsaved failures by the ``id()`` of their exception.
_unsaved: WeakValueDictionary[int, _Failure] = WeakValueDictionary()


@dataclass
class _Flow:
    """The handler or one of its tasks, and the failures that it has received. A plain thread has no flow."""

    #: The task's ``id()``, because a reference would be a cycle.
    task: int | None = None
    received: frozenset[ref[_Failure]] = frozenset()

    def receive(self, error: BaseException | None) -> "_Flow":
        """Add the failures among an exception, its causes and its members."""
        seen, remaining = set(), [error]
        while remaining:
            if (each := remaining.pop()) is not None and id(each) not in seen:
                seen.add(id(each))
                remaining += [each.__cause__, each.__context__]
                remaining += each.exceptions if isinstance(each, BaseExceptionGroup) else ()
        if new := [ref(failure) for key in seen if (failure := _unsaved.get(key))]:
            self.received = frozenset(each for each in (*self.received, *new) if each())
        return self

    def fork(self, task: int | None = None) -> "_Flow":
        return _Flow(task, self.received)


_flow: ContextVar[_Flow | None] = ContextVar("pgbroker_flow", default=None)


def start_flow() -> _Flow:
    """Return the flow of the calling handler or task. Create it if there is none."""
    flow, task = _flow.get(), _find_task()
    if flow is None or task not in (None, flow.task):
        _flow.set(flow := flow.fork(task) if flow else _Flow(task))
    return flow


def _find_task() -> int | None:
    with suppress(RuntimeError):
        return id(asyncio.current_task())
    return None


class _Task(asyncio.Task[Any]):
    """Its creator also receives its exception as a value, as from ``gather(return_exceptions=True)``."""

    creator: _Flow

    def exception(self) -> BaseException | None:
        if (error := super().exception()) is not None:
            self.creator.receive(error)
        return error


def create_task(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> asyncio.Task[Any]:
    """The task factory of the handlers' loops. A task knows what its creator has received by then."""
    if _flow.get() is None or options.get("context") is not None:
        return asyncio.Task(coroutine, loop=loop, **options)
    creator, context = start_flow(), copy_context()
    context.run(_flow.set, creator.fork().receive(sys.exception()))
    task = _Task(coroutine, loop=loop, **options | {"context": context})
    task.creator = creator
    return task


class StepFailures:
    """The steps that have raised in this attempt, and whose failures are not saved yet."""

    def __init__(self) -> None:
        self._by_step: dict[str, _Failure] = {}

    def add(self, name: str, error: BaseException) -> None:
        failure = self._by_step[name] = _unsaved.setdefault(id(error), _Failure(error))
        if _flow.get():
            start_flow().receive(error)
            failure.threads = None if _find_task() else threading.enumerate()

    def remove(self, name: str) -> None:
        self._by_step.pop(name, None)

    def find_handled(self, starting: str = "") -> dict[str, BaseException]:
        """Return the failures that the caller handles by starting a step. Retrying a failed step handles none."""
        if self._by_step.pop(starting, None) or not self._by_step:
            return {}
        flow, thread = _flow.get(), threading.current_thread()
        received = (flow or _Flow()).fork().receive(sys.exception()).received
        return {
            name: each.error
            for name, each in list(self._by_step.items())
            if ref(each) in received or (not flow and each.threads and thread not in each.threads)
        }
