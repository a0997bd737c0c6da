"""How type checkers see ``@job``: ``enqueue()`` takes no ``ctx``, and a handle returns the awaited result."""

# mypy: disable-error-code="overload-overlap"

from collections.abc import Callable, Coroutine
from typing import Any, Protocol, overload

from django_pgbroker.operations.declared_job import DeclaredJob

type _Async[R] = Coroutine[Any, Any, R]


class TypedJob[**P, R, **CallP, CallR](DeclaredJob[P, R]):
    """A job type that is enqueued with ``P`` and has the result ``R``, but has another signature for a direct call."""

    __call__: Callable[CallP, CallR]  # type: ignore[assignment]


class _ContextFirst[**P, R](Protocol):
    def __call__(self, ctx: Any, *args: P.args, **kwargs: P.kwargs) -> R: ...


# _AfterN matches a handler that takes ``ctx`` after N other parameters.
class _After0[R](Protocol):
    def __call__(self, *, ctx: Any) -> R: ...


class _After1[R](Protocol):
    def __call__(self, a: Any, /, *, ctx: Any) -> R: ...


class _After2[R](Protocol):
    def __call__(self, a: Any, b: Any, /, *, ctx: Any) -> R: ...


class _After3[R](Protocol):
    def __call__(self, a: Any, b: Any, c: Any, /, *, ctx: Any) -> R: ...


class _After4[R](Protocol):
    def __call__(self, a: Any, b: Any, c: Any, d: Any, /, *, ctx: Any) -> R: ...


class _After5[R](Protocol):
    def __call__(self, a: Any, b: Any, c: Any, d: Any, e: Any, /, *, ctx: Any) -> R: ...


class _AfterAny[R](Protocol):
    def __call__(self, *args: Any, ctx: Any, **kwargs: Any) -> R: ...


#: A handler with ``ctx`` after other parameters. Type checkers match each position separately. A ``ParamSpec`` can only
#: drop leading parameters, so the arguments of these handlers are not checked.
type _ContextLater[R] = _After0[R] | _After1[R] | _After2[R] | _After3[R] | _After4[R] | _After5[R] | _AfterAny[R]


class JobDecorator[**Options](Protocol):
    """``@job``, with or without options."""

    @overload
    def __call__[**P, R](self, handler: _ContextFirst[P, _Async[R]], /) -> TypedJob[P, R, ..., _Async[R]]: ...
    @overload
    def __call__[**P, R](self, handler: _ContextFirst[P, R], /) -> TypedJob[P, R, ..., R]: ...
    @overload
    def __call__[R](self, handler: _ContextLater[_Async[R]], /) -> TypedJob[..., R, ..., _Async[R]]: ...
    @overload
    def __call__[R](self, handler: _ContextLater[R], /) -> DeclaredJob[..., R]: ...
    @overload
    def __call__[**P, R](self, handler: Callable[P, _Async[R]], /) -> TypedJob[P, R, P, _Async[R]]: ...
    @overload
    def __call__[**P, R](self, handler: Callable[P, R], /) -> DeclaredJob[P, R]: ...
    @overload
    def __call__(
        self, name: str | None = None, *, chunk: int, **options: Any
    ) -> Callable[[Callable[..., Any]], DeclaredJob[..., Any]]: ...
    @overload
    def __call__(self, *args: Options.args, **kwargs: Options.kwargs) -> "JobDecorator[Options]": ...
