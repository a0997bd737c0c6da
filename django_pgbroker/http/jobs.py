"""The views that enqueue, read, cancel and retry jobs. Each one asks the hook before it reads a job."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from decimal import Decimal
from typing import Any, NoReturn

from django.conf import settings
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.middleware.csrf import CsrfViewMiddleware
from django.urls import reverse

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import (
    InvalidArguments,
    InvalidOption,
    InvalidPayload,
    JobNotFound,
    show_value,
)
from django_pgbroker.domain.payload import MAX_PAYLOAD_BYTES
from django_pgbroker.domain.typed.conversion import matches
from django_pgbroker.domain.typed.serialization import without_types
from django_pgbroker.domain.typed.supported_types import dump_record, is_record
from django_pgbroker.domain.validation import parse_id, read_text
from django_pgbroker.http.access import Caller, authorize, is_listed, require_listed
from django_pgbroker.http.responses import RequestError, describe_progress
from django_pgbroker.operations.actions.jobs import retry_jobs
from django_pgbroker.operations.actions.jobs_by_id import cancel_job, raise_refusal
from django_pgbroker.operations.databases import committing, limiting_lock_waits
from django_pgbroker.operations.enqueue import api
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.queries.job_history import read_tenant
from django_pgbroker.registry import JobType
from django_pgbroker.tenancy import choose_tenant, tenant

#: The keys of a body. The tenant, queue, priority and limits of a job are the server's choice.
ENQUEUE_KEYS = ("arguments", "delay", "correlation_id")
ACTION_KEYS = ("reason",)


def enqueue(request: HttpRequest, job_type: str) -> HttpResponse:
    declared = require_listed(job_type)
    caller = authorize(request, "enqueue", job_type=declared.name)
    # WSGI servers can present a chunked body as empty, which must not enqueue a job without its arguments.
    body = _read_body(request, caller, ENQUEUE_KEYS, is_required=True)
    key = read_text("Idempotency-Key", request.headers.get("Idempotency-Key"))
    with _acting_as(caller):
        handle = api.enqueue(
            declared,
            _read_arguments(declared, body.pop("arguments", {})),
            created_by=caller.name,
            # Keys are per tenant already. Clients choose them independently, so each gets its own namespace.
            idempotency_key=key and json.dumps(["http", caller.name, declared.name, key]),
            **body,
        )
    namespace = request.resolver_match.namespace if request.resolver_match else "pgbroker"
    return JsonResponse(
        {"id": str(handle.id), "is_duplicate": handle.is_duplicate},
        status=200 if handle.is_duplicate else 201,
        headers={"Location": reverse(f"{namespace}:status", args=[handle.id])},
    )


def status(request: HttpRequest, job_id: str) -> HttpResponse:
    with _reaching(request, "status", job_id) as (handle, _):
        state = handle.status()
        return JsonResponse(
            {
                "id": str(handle.id),
                "type": handle.job_type(),
                "state": state.label,
                "is_finished": state.is_finished,
                "progress": describe_progress(handle.progress()),
            }
        )


def result(request: HttpRequest, job_id: str) -> HttpResponse:
    with _reaching(request, "result", job_id) as (handle, _):
        try:
            return JsonResponse({"id": str(handle.id), "result": without_types(handle.result())})
        except InvalidPayload as error:  # The result's class has changed, which is not the client's mistake.
            raise RequestError("internal_error") from error


def cancel(request: HttpRequest, job_id: str) -> HttpResponse:
    with _changing(request, "cancel", job_id) as (handle, audit):
        outcome = cancel_job(handle.id, **audit)
    return JsonResponse({"id": str(handle.id), "outcome": outcome.value})


def retry(request: HttpRequest, job_id: str) -> HttpResponse:
    with _changing(request, "retry", job_id) as (handle, audit):
        raise_refusal(retry_jobs(handle.id, **audit))
    return JsonResponse({"id": str(handle.id), "outcome": "retried"})


@contextmanager
def _acting_as(caller: Caller) -> Iterator[None]:
    with tenant(choose_tenant(caller.tenant)), ExitStack() as stack:
        for alias in get_settings().databases:
            stack.enter_context(committing(alias))
        yield


@contextmanager
def _reaching(request: HttpRequest, action: str, job_id: str) -> Iterator[tuple[JobHandle, dict[str, Any]]]:
    """Yield a job and the arguments for its audit entry. A job of another tenant or an unlisted type is not found."""
    handle: JobHandle = JobHandle(parse_id(job_id) or 0)
    caller = authorize(request, action, job_id=handle.id)
    body = _read_body(request, caller, ACTION_KEYS) if request.method == "POST" else {}
    audit = {"actor": caller.name, "source": "http", "reason": read_text("reason", body.get("reason"))}
    with _acting_as(caller):
        # Row-level security may be off, so compare the tenant here too.
        if read_tenant(handle) != choose_tenant(None) or not is_listed(handle.job_type()):
            raise JobNotFound
        yield handle, audit


@contextmanager
def _changing(request: HttpRequest, action: str, job_id: str) -> Iterator[tuple[JobHandle, dict[str, Any]]]:
    with _reaching(request, action, job_id) as (handle, audit):
        if get_settings().inline:
            raise RequestError("not_supported")
        with limiting_lock_waits(handle.using):
            yield handle, audit


def _read_body(
    request: HttpRequest, caller: Caller, keys: tuple[str, ...], *, is_required: bool = False
) -> dict[str, Any]:
    """Return the JSON object of a POST request that passes the CSRF check."""
    limit = settings.DATA_UPLOAD_MAX_MEMORY_SIZE or MAX_PAYLOAD_BYTES
    content = request.read(limit + 1)
    if content and request.content_type != "application/json":
        raise RequestError("unsupported_media_type")
    if len(content) > limit:
        raise RequestError("payload_too_large")
    if not caller.csrf_exempt and CsrfViewMiddleware(_accept).process_view(request, _accept, (), {}) is not None:
        raise RequestError("csrf_failed")
    try:
        body = json.loads(content.decode(), parse_constant=_refuse_constant) if content or is_required else {}
    except (ValueError, RecursionError):
        body = None
    if not isinstance(body, dict):
        raise RequestError("invalid_json")
    if unknown := body.keys() - keys:
        raise InvalidOption(f"Unknown key {show_value(min(unknown))}. The body can have: {', '.join(keys)}.")
    return body


def _accept(_: HttpRequest) -> HttpResponse:
    return HttpResponse()


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(name)


def _read_arguments(job_type: JobType, given: object) -> dict[str, object]:
    """Convert plain JSON to the annotated types. ``bind_stored()`` would also accept class names and ciphertext."""
    arguments = {name: job_type.convert(name, value) for name, value in api.require_dict(given).items()}
    hints = job_type.types.argument_hints
    defaults = {each.name: each.default for each in job_type.signature.parameters if not each.is_required}
    # Python callers have a type checker for the items of a list and for None. HTTP clients don't.
    for name, value in arguments.items():
        is_default = name in defaults and value is defaults[name]
        if not is_default and not matches(value, hints.get(name, hints.get("**", Any))):
            raise InvalidArguments(job_type.name, name, "The value doesn't fit its annotated type.")
        if not _is_finite(value):
            raise InvalidArguments(job_type.name, name, "A number can't be NaN or infinite.")
    return arguments


def _is_finite(argument: object) -> bool:
    """``Decimal`` reads the strings ``"NaN"`` and ``"Infinity"``, which a handler is unlikely to expect."""
    values = [argument]
    for value in values:
        if isinstance(value, Decimal) and not value.is_finite():
            return False
        if is_record(type(value)):
            values += dump_record(value).values()
        elif isinstance(value, dict | list | tuple):
            values += value.values() if isinstance(value, dict) else value
    return True
