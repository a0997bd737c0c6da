"""Make an HTTP request whose URL is a secret, without leaving it in a span or a breadcrumb."""

import sys
from collections.abc import Callable
from contextlib import nullcontext
from contextvars import Context


def call_privately[T](request: Callable[[], T]) -> T:
    """Return ``request()``, called in an empty context.

    Sentry keeps its scopes in context variables, so the request has no parent span, and its breadcrumb is discarded.
    """
    return Context().run(_call_uninstrumented, request)


def _call_uninstrumented[T](request: Callable[[], T]) -> T:
    """OpenTelemetry would start a new trace. Each of its instrumentations imports this module."""
    utils = sys.modules.get("opentelemetry.instrumentation.utils")
    with utils.suppress_instrumentation() if utils else nullcontext():
        return request()
