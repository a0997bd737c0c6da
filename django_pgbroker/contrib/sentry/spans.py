"""One interface for the transactions of sentry-sdk 2, and the streamed spans of version 3 and of late versions of 2."""

from collections.abc import Mapping
from contextlib import AbstractContextManager, ExitStack, nullcontext, suppress
from typing import Any

import sentry_sdk

from django_pgbroker.domain.redaction import active_secrets

_ORIGIN = "auto.queue.pgbroker"

#: A type checker sees only the installed version.
_sdk: Any = sentry_sdk


def _is_streaming() -> bool:
    options = sentry_sdk.get_client().options
    lifecycle = options.get("trace_lifecycle") or (options.get("_experiments") or {}).get("trace_lifecycle")
    return lifecycle == "stream" or not sentry_sdk.VERSION.startswith("2.")


def continue_trace(headers: Mapping[str, str]) -> None:
    """Put the active scopes in the trace of ``headers``, or in a new trace if they are empty."""
    (_sdk.traces if _is_streaming() else _sdk).continue_trace(dict(headers))


def start_root(name: str, headers: Mapping[str, str], attributes: Mapping[str, Any]) -> Any:
    """Return the transaction of a handler as a context manager."""
    if _is_streaming():
        continue_trace(headers)
        common = {"sentry.op": "queue.process", "sentry.origin": _ORIGIN, "sentry.segment.name.source": "task"}
        return _sdk.traces.start_span(name=name, attributes={**common, **attributes}, parent_span=None)
    transaction = _sdk.continue_trace(dict(headers), op="queue.process", name=name, source="task", origin=_ORIGIN)
    set_attributes(transaction, attributes)
    return _sdk.start_transaction(transaction)


def start_publish(name: str) -> AbstractContextManager[Any]:
    """Return the span of an enqueue. Outside a transaction, the context manager returns ``None``."""
    if not _is_streaming():
        has_parent = _sdk.get_current_span() is not None
        return _sdk.start_span(op="queue.publish", name=name, origin=_ORIGIN) if has_parent else nullcontext()
    attributes = {"sentry.op": "queue.publish", "sentry.origin": _ORIGIN}
    has_parent = _sdk.traces.get_current_span() is not None
    return _sdk.traces.start_span(name=name, attributes=attributes) if has_parent else nullcontext()


def find_streamed_span() -> Any:
    return _sdk.traces.get_current_span() if _is_streaming() else None


def drop_streamed_spans() -> AbstractContextManager[Any]:
    """Drop the spans that start in the block. Without streaming, spans are only sent as part of a transaction."""
    if not _is_streaming():
        return nullcontext()
    parent = find_streamed_span()
    trace = {"segment": parent, "trace_id": parent.trace_id, "parent_span_id": parent.span_id} if parent else {}
    unsampled: AbstractContextManager[Any] = _sdk.traces.NoOpStreamedSpan(scope=sentry_sdk.get_current_scope(), **trace)
    return unsampled


def drop_spans_with_secrets(stack: ExitStack) -> Any:
    """If secrets are active, drop spans until the stack closes, and return their parent.

    A span can contain a URL or a cache key, and can't be redacted.
    """
    options = sentry_sdk.get_client().options
    has_tracing = options["traces_sample_rate"] is not None or options["traces_sampler"]
    with suppress(Exception):  # In some versions of 2, streaming is an experiment with another API.
        if has_tracing and _is_streaming() and active_secrets.get():
            parent = find_streamed_span()
            stack.enter_context(drop_streamed_spans())
            return parent
    return None


def set_attributes(span: Any, attributes: Mapping[str, Any]) -> None:
    set_attribute = span.set_attribute if _is_streaming() else span.set_data
    for name, value in attributes.items():
        set_attribute(name, value)


def set_status(span: Any, *, has_failed: bool) -> None:
    if _is_streaming():
        span.status = "error" if has_failed else "ok"
    else:
        span.set_status("internal_error" if has_failed else "ok")
