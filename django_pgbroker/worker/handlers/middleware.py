"""Build, validate and call the middleware chain around handlers."""

from collections.abc import Callable, Iterable
from contextvars import ContextVar
from functools import lru_cache
from typing import Any

from asgiref.sync import iscoroutinefunction
from django.core.exceptions import MiddlewareNotUsed
from django.core.signals import setting_changed

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.plugins import import_middleware
from django_pgbroker.registry import JobType, registry
from django_pgbroker.worker.handlers.context import JobContext
from django_pgbroker.worker.handlers.event_loop import call_async

type Call = Callable[[JobContext], Any]

#: The job type and arguments for the innermost call of the chain.
_waiting_call: ContextVar[tuple[JobType, dict[str, Any]]] = ContextVar("pgbroker_waiting_call")


class Chain:
    """The sync and async middleware chains, each built on first use. ``paths`` lists the outermost first."""

    def __init__(self, paths: tuple[str, ...]) -> None:
        self._paths = paths
        self._calls: dict[bool, Call] = {}

    def require(self, job_types: Iterable[JobType]) -> None:
        """Build the chains for these job types. Raises ``ConfigurationError`` if a middleware is unusable."""
        for job_type in job_types:
            self._call_for(job_type)

    def run(self, job_type: JobType, ctx: JobContext, arguments: dict[str, Any]) -> Any:
        """Call a sync or async handler through the middleware, from a thread without an event loop."""
        call = self._call_for(job_type)
        _waiting_call.set((job_type, arguments))
        return call_async(call, {}, ctx) if job_type.is_async else call(ctx)

    async def arun(self, job_type: JobType, ctx: JobContext, arguments: dict[str, Any]) -> Any:
        call = self._call_for(job_type)
        _waiting_call.set((job_type, arguments))
        return await call(ctx)

    def _call_for(self, job_type: JobType) -> Call:
        call = self._calls.get(job_type.is_async)
        if call is None:
            call = self._calls[job_type.is_async] = self._build(job_type)
        return call

    def _build(self, job_type: JobType) -> Call:
        call: Call = _await_handler if job_type.is_async else _call_handler
        for path in reversed(self._paths):
            factory = import_middleware(path)
            try:
                wrapped = factory(call)
            except MiddlewareNotUsed:
                continue
            except Exception as error:
                raise ConfigurationError(
                    f"Could not initialize {path!r} in PGBROKER['MIDDLEWARE']: {type(error).__name__}: {error}"
                ) from error
            _check_capability(path, factory, job_type)
            _check_wrapped(path, wrapped, is_async=job_type.is_async)
            call = wrapped
        return call


def supports_handler(factory: object, *, is_async: bool) -> bool:
    """Return whether a middleware supports this kind of handler. It uses the same attributes as in Django."""
    return bool(getattr(factory, "async_capable", False) if is_async else getattr(factory, "sync_capable", True))


def _check_capability(path: str, factory: object, job_type: JobType) -> None:
    if not supports_handler(factory, is_async=job_type.is_async):
        kind, mark = ("async", "async_capable") if job_type.is_async else ("sync", "sync_capable")
        raise ConfigurationError(
            f"{path!r} in PGBROKER['MIDDLEWARE'] has {mark} = False, but job type {job_type.name!r} has "
            f"{'an' if job_type.is_async else 'a'} {kind} handler. Add {kind} support, remove the middleware, "
            "or start this worker with --exclude-types."
        )


def _check_wrapped(path: str, wrapped: object, *, is_async: bool) -> None:
    if not callable(wrapped):
        raise ConfigurationError(f"{path!r} in PGBROKER['MIDDLEWARE'] must return a callable, got {wrapped!r}.")
    returns_async = iscoroutinefunction(wrapped) or iscoroutinefunction(getattr(wrapped, "__call__", None))  # noqa: B004
    if returns_async != is_async:
        was, needed = ("an async", "sync") if returns_async else ("a sync", "async")
        hint = (
            "Mark it with asgiref's markcoroutinefunction()." if is_async else "Check iscoroutinefunction(call_next)."
        )
        raise ConfigurationError(
            f"{path!r} in PGBROKER['MIDDLEWARE'] returned {was} callable for {needed} handlers. {hint}"
        )


def _call_handler(ctx: JobContext) -> Any:
    job_type, arguments = _waiting_call.get()
    return job_type.handler(**_with_context(job_type, ctx, arguments))


async def _await_handler(ctx: JobContext) -> Any:
    job_type, arguments = _waiting_call.get()
    return await job_type.handler(**_with_context(job_type, ctx, arguments))


def _with_context(job_type: JobType, ctx: JobContext, arguments: dict[str, Any]) -> dict[str, Any]:
    """The handler sees the context that the innermost middleware passed on."""
    return {**arguments, "ctx": ctx} if job_type.takes_context else arguments


@lru_cache(maxsize=1)
def load_chain() -> Chain | None:
    """Return this process's chain, or ``None`` if no middleware is configured."""
    paths = get_settings().middleware
    return Chain(paths) if paths else None


def require_middleware(job_type_names: Iterable[str]) -> None:
    """Validate the middleware for these job types before a worker registers."""
    if chain := load_chain():
        chain.require(registry.get(name) for name in job_type_names)


def _clear_chain_cache(*, setting: str, **_: object) -> None:
    if setting == "PGBROKER":
        load_chain.cache_clear()


setting_changed.connect(_clear_chain_cache)
