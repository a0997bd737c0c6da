"""Middleware for the live server. Its content security policy forbids inline and third-party content."""

from collections.abc import Callable
from typing import Any

from django.http import HttpRequest, HttpResponse

POLICY = "default-src 'self'; form-action 'self'; base-uri 'none'; object-src 'none'; frame-ancestors 'none'"


def strict_policy(get_response: Callable[[HttpRequest], HttpResponse]) -> Callable[[HttpRequest], HttpResponse]:
    """Add the Content-Security-Policy header to every response."""

    def answer(request: HttpRequest) -> Any:
        response = get_response(request)
        response["Content-Security-Policy"] = POLICY
        return response

    return answer
