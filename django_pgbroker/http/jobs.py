"""The views that enqueue, read, cancel and retry jobs. Each one asks the hook before it reads a job."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from django.http import HttpRequest, HttpResponse, JsonResponse
from django.middleware.csrf import CsrfViewMiddleware
from django.urls import reverse

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import (
    InvalidOption,
    InvalidPayload,
    JobNotFound,
    show_value,
)
from django_pgbroker.domain.typed.serialization import without_types
from django_pgbroker.domain.validation import parse_id, read_text
from django_pgbroker.http.access import Caller, authorize, is_listed, require_listed
from django_pgbroker.http.body import parse_object, read_content
from django_pgbroker.http.responses import RequestError, describe_progress
from django_pgbroker.operations.actions.jobs import retry_jobs
from django_pgbroker.operations.actions.jobs_by_id import cancel_job, raise_refusal
from django_pgbroker.operations.databases import committing, limiting_lock_waits
from django_pgbroker.operations.enqueue import api
from django_pgbroker.operations.enqueue.entered_arguments import read_entered
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.queries.job_history import read_tenant
from django_pgbroker.tenancy import choose_tenant, tenant

#: The keys of a body. The tenant, queue, priority and limits of a job are the server's choice.
ENQUEUE_KEYS = ("arguments", "delay", "correlation_id")
ACTION_KEYS = ("reason",)


def enqueue(request: HttpRequest, job_type: str) -> HttpResponse:
    declared = require_listed(job_type)
    caller = authorize(request, "enqueue", job_type=declared.name)
    body = _read_body(request, caller, ENQUEUE_KEYS, is_required=True)
    key = read_text("Idempotency-Key", request.headers.get("Idempotency-Key"))
    with _acting_as(caller):
        handle = api.enqueue(
            declared,
            read_entered(declared, api.require_dict(body.pop("arguments", {})), allow_stored_form=False, warn=False),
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
    content = read_content(request)
    if not caller.csrf_exempt and CsrfViewMiddleware(_accept).process_view(request, _accept, (), {}) is not None:
        raise RequestError("csrf_failed")
    body = parse_object(content) if content or is_required else {}
    if unknown := body.keys() - keys:
        raise InvalidOption(f"Unknown key {show_value(min(unknown))}. The body can have: {', '.join(keys)}.")
    return body


def _accept(_: HttpRequest) -> HttpResponse:
    return HttpResponse()
