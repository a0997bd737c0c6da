"""Decide when a step's failure has been handled: when code that has received its exception starts another step.

That step may be a compensation, so later attempts must take the same path instead of running the failed step again.
If the exception came out of parallel work, the rest of that work ends with it. Other parallel code goes on regardless.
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
    flow: "_Flow | None"
    #: The threads at the time, if sync code of the handler has received the error. It has started any others since.
    threads: list[threading.Thread] | None = None


#: Unsaved failures by the ``id()`` of their exception.
_unsaved: WeakValueDictionary[int, _Failure] = WeakValueDictionary()


@dataclass(eq=False)
class _Flow:
    """The handler or one of its tasks, and the failures that it has received. A plain thread has no flow."""

    #: The task's ``id()``, because a reference would be a cycle.
    task: int | None = None
    received: frozenset[ref[_Failure]] = frozenset()
    creator: "_Flow | None" = None
    #: For sync code, its thread. Another thread with a copy of its context runs in parallel.
    thread: int | None = None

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

    def fork(self, task: int | None = None, thread: int | None = None) -> "_Flow":
        return _Flow(task, self.received, self, thread)

    def is_beside(self, failure: _Failure) -> bool:
        """Return whether this flow knows nothing of a failure that one of its creators has received from a task."""
        flow: _Flow | None = self
        while flow and ref(failure) not in flow.received:
            flow = flow.creator
        return flow not in (None, self, failure.flow)


_flow: ContextVar[_Flow | None] = ContextVar("pgbroker_flow", default=None)


def start_flow() -> _Flow:
    """Return the flow of the calling handler or task. Create it if there is none."""
    flow, task = _flow.get(), _find_task()
    thread = None if task else threading.get_ident()
    if flow is None or (task != flow.task if task else flow.thread not in (None, thread)):
        _flow.set(flow := (flow or _Flow()).fork(task, thread))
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
    context.run(_flow.set, creator.receive(sys.exception()).fork())
    task = _Task(coroutine, loop=loop, **options | {"context": context})
    task.creator = creator
    return task


class StepFailures:
    """The steps of this attempt that haven't finished, and whose failures are not saved yet."""

    def __init__(self) -> None:
        self._started: dict[str, _Flow | None] = {}
        self._failed: dict[str, _Failure] = {}

    def start(self, name: str) -> dict[str, BaseException]:
        """Record a new step, and return the failures that it handles. Retrying a failed step handles none."""
        handled = {} if self._failed.pop(name, None) else self.find_handled()
        self._started[name] = _flow.get() and start_flow()
        return handled

    def add(self, name: str, error: BaseException) -> None:
        flow = _flow.get() and start_flow()
        failure = self._failed[name] = _unsaved.setdefault(id(error), _Failure(error, flow))
        if flow:
            flow.receive(error)
            failure.threads = None if _find_task() else threading.enumerate()

    def remove(self, name: str) -> None:
        self._started.pop(name, None)
        self._failed.pop(name, None)

    def find_handled(self) -> dict[str, BaseException]:
        """Return the exception to save for each step, if the caller now goes on."""
        if not self._failed:
            return {}
        flow, thread = _flow.get() and start_flow(), threading.current_thread()
        received = (flow or _Flow()).receive(sys.exception()).received
        handled = {
            name: each
            for name, each in list(self._failed.items())
            if ref(each) in received or (not flow and each.threads and thread not in each.threads)
        }
        beside = {
            name: each
            for name, other in list(self._started.items())
            if name not in handled
            for each in handled.values()
            if (other.is_beside(each) if other else flow and not each.flow)
        }
        return {name: each.error for name, each in (beside | handled).items()}
