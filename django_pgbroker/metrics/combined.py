"""Build the responses of the monitoring views, and combine the backlog and health of several databases."""

import json
from collections import defaultdict
from http import HTTPStatus
from typing import Any
from urllib.parse import urlencode

from django.http import QueryDict

from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.domain.names import OUTBOX_QUEUE
from django_pgbroker.metrics.exporter import Exporter, error_response
from django_pgbroker.worker.health import Response, json_response


def respond(endpoint: str, params: QueryDict) -> Response:
    """Return the response for an endpoint, which is the name of a method of ``Exporter``."""
    settings, alias, params = get_settings(), current_database(), params.copy()
    if settings.has_several_databases:
        if given := params.pop("database", None):
            if len(given) > 1 or (alias := given[0]) not in settings.databases:
                reason = f"'database' must be one of: {', '.join(settings.databases)}."
                return error_response(HTTPStatus.BAD_REQUEST, reason)
        elif endpoint == "backlog":
            return _backlog(params)
        elif endpoint == "health":
            return _health()
    response: Response = getattr(Exporter(alias, replica=settings.replica_of(alias)), endpoint)(params.urlencode())
    return response


def _backlog(params: QueryDict) -> Response:
    """Add up the backlogs. Fail if any database fails, because a partial sum would make an autoscaler scale down."""
    settings, queues = get_settings(), defaultdict[str, list[str]](list)
    for name in (name.strip() for value in params.getlist("queues") for name in value.split(",")):
        for alias in settings.databases if name == OUTBOX_QUEUE else [settings.database_of(name)]:
            queues[alias].append(name)
    parts: list[dict[str, Any]] = []
    for alias in list(queues or settings.databases):
        response = Exporter(alias).backlog(urlencode({**params.dict(), "queues": queues[alias]}, doseq=True))
        if response.status != HTTPStatus.OK:
            return response
        parts.append(json.loads(response.body))
    figures = {
        "oldest_pending_age_seconds": max(part["oldest_pending_age_seconds"] for part in parts),
        "pending": sum(part["pending"] for part in parts),
        "running": sum(part["running"] for part in parts),
        "unknown_queues": sorted({name for part in parts for name in part["unknown_queues"]}),
    }
    return json_response(HTTPStatus.OK, figures)


def _health() -> Response:
    parts = {alias: json.loads(Exporter(alias).health().body) for alias in get_settings().databases}
    if reasons := [f"{alias}: {part['reason']}" for alias, part in parts.items() if "reason" in part]:
        body = {"status": "failing", "reason": "; ".join(reasons), "databases": parts}
        return json_response(HTTPStatus.SERVICE_UNAVAILABLE, body)
    workers = sum(part["workers"] for part in parts.values())
    return json_response(HTTPStatus.OK, {"status": "ok", "workers": workers, "databases": parts})
