"""Read the JSON body of a request, and leave ``request.body`` readable for the hook and for middleware."""

from typing import Any

from django.conf import settings
from django.core.exceptions import RequestDataTooBig
from django.http import HttpRequest

from django_pgbroker.domain.payload import read_json
from django_pgbroker.domain.validation import parse_id
from django_pgbroker.http.responses import RequestError
from django_pgbroker.operations.enqueue.input_limit import find_input_limit


def read_content(request: HttpRequest) -> bytes:
    """Return the body if it is empty, or is declared as JSON and is within the size limit."""
    # Check the declared length first. Middleware that has parsed a multipart form leaves no body to read.
    _check_content(request, parse_id(request.META.get("CONTENT_LENGTH") or 0) or 0)
    try:
        content = request.body
        if not content and _has_hidden_body(request):
            raise RequestError("length_required")
    except OSError:
        raise RequestError("invalid_json", "The body is incomplete.") from None
    _check_content(request, len(content))
    return content


def parse_object(content: bytes) -> dict[str, Any]:
    try:
        body = read_json(content.decode())
    except UnicodeDecodeError as error:
        raise RequestError("invalid_json", f"Byte {error.start} is not valid UTF-8.") from None
    except ValueError as error:
        raise RequestError("invalid_json", f"{error}." if content else "It is empty.") from None
    if not isinstance(body, dict):
        raise RequestError("invalid_json", "Its outermost value is not an object.")
    return body


def _check_content(request: HttpRequest, length: int) -> None:
    if length and request.content_type != "application/json":
        raise RequestError("unsupported_media_type")
    if length > (settings.DATA_UPLOAD_MAX_MEMORY_SIZE or length):
        raise RequestDataTooBig
    if length > (limit := find_input_limit()):
        raise RequestError("payload_too_large", f"A body can have at most {limit:,} bytes.")


def _has_hidden_body(request: HttpRequest) -> bool:
    """Under WSGI, Django presents a chunked body as empty.

    It is not read from the server's stream instead, because a hook that verifies ``request.body`` has not seen it.
    """
    if "wsgi.input" not in request.META or "chunked" not in request.headers.get("Transfer-Encoding", "").lower():
        return False
    # Some clients send an empty body in chunks.
    return not request.META.get("wsgi.input_terminated") or bool(request.META["wsgi.input"].read(1))
