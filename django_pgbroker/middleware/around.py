"""The base class for middleware that runs code before and after both sync and async handlers."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from asgiref.sync import iscoroutinefunction, markcoroutinefunction

from django_pgbroker.worker.handlers.context import JobContext

#: Return this from ``around()`` to skip a job.
NOTHING: AbstractContextManager[None] = nullcontext()


class AroundMiddleware(ABC):
    """Base class for middleware that wraps sync and async handlers in the context manager from `around()`."""

    sync_capable = True
    async_capable = True

    def __init__(self, call_next: Callable[[JobContext], Any]) -> None:
        self._call_next = call_next
        self._is_async = iscoroutinefunction(call_next)
        if self._is_async:
            markcoroutinefunction(self)

    @abstractmethod
    def around(self, ctx: JobContext) -> AbstractContextManager[Any]:
        """Return the context manager that the handler runs in. It may suppress exceptions."""

    def __call__(self, ctx: JobContext) -> Any:
        if self._is_async:
            return self._acall(ctx)
        around = self.around(ctx)
        if around is NOTHING:
            return self._call_next(ctx)
        with around:
            return self._call_next(ctx)

    async def _acall(self, ctx: JobContext) -> Any:
        with self.around(ctx):
            return await self._call_next(ctx)
