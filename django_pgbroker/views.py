"""Monitoring views. They refuse every request that lacks ``PGBROKER["METRICS_TOKEN"]`` as a bearer token."""

from collections.abc import Callable
from http import HTTPStatus

from django.http import HttpRequest, HttpResponse, JsonResponse
from django.utils.crypto import constant_time_compare
from django.views.decorators.cache import never_cache
from django.views.decorators.debug import sensitive_variables
from django.views.decorators.http import require_safe

from django_pgbroker.conf import get_settings
from django_pgbroker.http.responses import standalone


def _make_view(endpoint: str) -> Callable[[HttpRequest], HttpResponse]:
    @never_cache
    @require_safe
    def view(request: HttpRequest) -> HttpResponse:
        from django_pgbroker.metrics.combined import respond

        if not _has_token(request):
            reason = "Set PGBROKER['METRICS_TOKEN'] and send it in the header 'Authorization: Bearer <token>'."
            return JsonResponse({"status": "forbidden", "reason": reason}, status=HTTPStatus.FORBIDDEN)
        if get_settings().inline:
            reason = "PGBROKER['INLINE'] stores no jobs to monitor. Turn it off and use PostgreSQL."
            return JsonResponse({"status": "unavailable", "reason": reason}, status=HTTPStatus.SERVICE_UNAVAILABLE)
        response = respond(endpoint, request.GET)
        return HttpResponse(response.body, content_type=response.content_type, status=response.status)

    return standalone(view)


@sensitive_variables()
def _has_token(request: HttpRequest) -> bool:
    # A token that was read from a file often ends with a newline.
    token = (get_settings().metrics_token or "").strip()
    scheme, _, given = request.headers.get("Authorization", "").partition(" ")
    return bool(token) and scheme.lower() == "bearer" and constant_time_compare(given.strip(), token)


metrics = _make_view("metrics")
backlog = _make_view("backlog")
health = _make_view("health")
