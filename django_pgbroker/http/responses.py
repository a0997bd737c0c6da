"""What the JSON views share: the error codes, the conversion of exceptions to responses, and the view decorator."""

from collections.abc import Callable
from functools import wraps
from math import ceil
from typing import Any

from django.conf import settings
from django.core.exceptions import PermissionDenied, RequestDataTooBig
from django.db import Error, InterfaceError, OperationalError, connections, transaction
from django.http import Http404, HttpRequest, HttpResponse, JsonResponse
from django.views.decorators.cache import never_cache
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.debug import sensitive_variables

from django_pgbroker import telemetry
from django_pgbroker.domain.errors import ActionRefused, NotPermitted, PayloadTooLarge, PgbrokerError
from django_pgbroker.domain.progress import Progress
from django_pgbroker.registry import registry

type View = Callable[..., HttpResponse]

#: The status and message of each error code. Clients rely on the codes, so they never change. An exception's own
#: message can quote a job's error or the server's configuration. It is sent only where the message here is empty.
ERRORS = {
    "invalid_json": (400, "The body must be a JSON object in UTF-8."),
    "invalid_option": (400, ""),
    "not_permitted": (403, "This request is not permitted. Check your credentials, the action and the job type."),
    "csrf_failed": (403, "Send the X-CSRFToken header. For a token client, the hook must set csrf_exempt=True."),
    "job_not_found": (404, "The job does not exist. Check the ID."),
    "invalid_token": (404, "The progress token is invalid. Reload the page."),
    "method_not_allowed": (405, "This URL doesn't accept the method. Use the one in the Allow header."),
    "idempotency_key_reused": (409, "This Idempotency-Key was used with other arguments. Use a new key."),
    "duplicate_job": (409, "Another job has the same unique key. Try again when it has finished."),
    "job_not_finished": (409, "The job has no result yet. Try again when it has finished."),
    "job_failed": (409, "The job has no result, because it is dead, cancelled or expired."),
    "job_finished": (409, "The job has already finished."),
    "action_refused": (409, "This action is not possible in the job's current state. Check its status."),
    "result_not_stored": (410, "The job completed, but its result was not stored or has been deleted."),
    "token_expired": (410, "The progress token has expired. Reload the page."),
    "length_required": (411, "This server can't read a chunked body. Send the body with a Content-Length header."),
    "payload_too_large": (413, "The request is too large. Send a reference to the data instead."),
    "unsupported_media_type": (415, "Send the body with the header 'Content-Type: application/json'."),
    "invalid_arguments": (422, ""),
    "invalid_payload": (422, ""),
    "queue_full": (429, "The queue is full. Try again later."),
    "quota_exceeded": (429, "A quota has been reached. Try again later."),
    "internal_error": (500, "The server could not handle the request. Its log has the cause."),
    "not_supported": (501, "The server can't perform this action in inline mode, or with its database role."),
    "database_unavailable": (503, "The database is unavailable or busy. Try again later."),
}

_RETRY_SECONDS = 5
_INSUFFICIENT_PRIVILEGE = "42501"
#: The server is a standby, as during a failover.
_READ_ONLY = "25006"


class RequestError(PgbrokerError):
    """An error that only the HTTP API has. ``code`` is a key of ``ERRORS``, and ``detail`` follows its message."""

    def __init__(self, code: str, detail: str = "") -> None:
        super().__init__(code)
        self.code = code
        self.detail = detail


def standalone[V: View](view: V) -> V:
    """Mark a view that checks its own credentials and reports database outages itself."""
    # For LoginRequiredMiddleware.
    view.login_required = False  # type: ignore[attr-defined]
    # With ATOMIC_REQUESTS, an outage would fail the request before the view can report it.
    for alias in connections:
        transaction.non_atomic_requests(alias)(view)
    return view


def json_view(method: str) -> Callable[[View], View]:
    """Decorate a view that accepts one method, is never cached and returns every error as JSON."""

    def decorate(function: View) -> View:
        @wraps(function)
        @sensitive_variables()
        def view(request: HttpRequest, **kwargs: str) -> HttpResponse:
            if request.method != method:
                response = _describe_error(RequestError("method_not_allowed"))
                response["Allow"] = method
                return response
            try:
                with registry.tolerating_import_errors():
                    return function(request, **kwargs)
            except Exception as error:  # With DEBUG, Django would send the client a traceback.
                response = _describe_error(error)
                if response.status_code >= 500:
                    telemetry.error("http.failed", "An HTTP request failed.", exc_info=error, view=function.__name__)
                return response

        # Only the hook knows whether a request needs the CSRF check, so the views run it themselves.
        return standalone(csrf_exempt(never_cache(view)))

    return decorate


def describe_progress(progress: Progress | None) -> dict[str, Any] | None:
    return None if progress is None else {**progress._asdict(), "percent": progress.percent}


def _describe_error(error: Exception) -> HttpResponse:
    code = _find_code(error)
    status, message = ERRORS[code]
    if detail := _find_detail(error):
        message = f"{message} {detail}"
    response = JsonResponse({"error": {"code": code, "message": message or str(error)}}, status=status)
    if status in (429, 503):
        response["Retry-After"] = ceil(getattr(error, "retry_after", None) or _RETRY_SECONDS)
    return response


def _find_detail(error: Exception) -> str:
    """Name the limit that a request exceeded, so that its sender knows what to ask the server's owner for."""
    match error:
        case RequestError():
            return error.detail
        case RequestDataTooBig() if limit := settings.DATA_UPLOAD_MAX_MEMORY_SIZE:
            return f"The server's DATA_UPLOAD_MAX_MEMORY_SIZE limits a body to {limit:,} bytes."
        case PayloadTooLarge():
            return str(error)
    return ""


def _find_code(error: Exception) -> str:
    match error:
        case NotPermitted() | PermissionDenied() | Http404():
            return "not_permitted"
        case ActionRefused():
            return "action_refused"
        case RequestDataTooBig():
            return "payload_too_large"
        case OperationalError() | InterfaceError():
            return "database_unavailable"
        case Error() if (sqlstate := getattr(error, "sqlstate", None)) in (_INSUFFICIENT_PRIVILEGE, _READ_ONLY):
            return "database_unavailable" if sqlstate == _READ_ONLY else "not_supported"
        case PgbrokerError() if error.code in ERRORS:
            return error.code
    return "internal_error"
