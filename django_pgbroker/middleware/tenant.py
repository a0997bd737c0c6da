"""Activate a tenant for each web request."""

from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

from asgiref.sync import iscoroutinefunction, markcoroutinefunction, sync_to_async
from django.http import HttpRequest

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.names import check_tenant_name
from django_pgbroker.plugins import load_function
from django_pgbroker.tenancy import NO_TENANT, Scope, Scoped, active_scope


class TenantMiddleware:
    """Run each request in the tenant that `PGBROKER["TENANT_RESOLVER"]` returns for it.

    This is request middleware. Add it to Django's `MIDDLEWARE`, after any middleware that your resolver depends on.
    """

    sync_capable = True
    async_capable = True

    def __init__(self, get_response: Callable[[HttpRequest], Any]) -> None:
        path = get_settings().tenant_resolver
        if path is None:
            raise ConfigurationError(
                "TenantMiddleware requires PGBROKER['TENANT_RESOLVER']. Set it to the dotted path of a function that "
                "receives a request and returns a tenant name or None."
            )
        self._resolver = load_function("TENANT_RESOLVER", path)
        if iscoroutinefunction(self._resolver):
            raise ConfigurationError(f"PGBROKER['TENANT_RESOLVER'] must be synchronous. Define {path!r} with `def`.")
        self._get_response = get_response
        self._is_async = iscoroutinefunction(get_response)
        if self._is_async:
            markcoroutinefunction(self)

    def __call__(self, request: HttpRequest) -> Any:
        if self._is_async:
            return self._acall(request)
        scope = self._resolve(request)
        with Scoped(scope):
            return _keep_while_streaming(self._get_response(request), scope)

    async def _acall(self, request: HttpRequest) -> Any:
        scope = await sync_to_async(self._resolve)(request)
        with Scoped(scope):
            return _keep_while_streaming(await self._get_response(request), scope)

    def _resolve(self, request: HttpRequest) -> Scope:
        name = self._resolver(request)
        return NO_TENANT if name is None else Scope((check_tenant_name(name),))


def _keep_while_streaming(response: Any, scope: Scope) -> Any:
    """A streaming response runs its generator after the middleware has returned."""
    if response.streaming and getattr(response, "file_to_stream", None) is None:
        response.streaming_content = (_astream if response.is_async else _stream)(response.streaming_content, scope)
    return response


def _stream(parts: Iterator[bytes], scope: Scope) -> Iterator[bytes]:
    while True:
        with Scoped(scope):
            part = next(parts, None)
            scope = active_scope.get()  # The generator may be inside a tenant() block of its own.
        if part is None:
            return
        yield part


async def _astream(parts: AsyncIterator[bytes], scope: Scope) -> AsyncIterator[bytes]:
    while True:
        with Scoped(scope):
            part = await anext(parts, None)
            scope = active_scope.get()
        if part is None:
            return
        yield part
