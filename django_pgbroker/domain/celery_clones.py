"""Make a copy of a stored Celery task a call of its own, which changes no result of the original's canvas."""

import json
from collections.abc import Callable, Mapping
from typing import Any

from django_pgbroker.domain.celery_arguments import decode_body
from django_pgbroker.domain.errors import InvalidPayload

#: Their arguments are parts of a canvas, with the original's IDs.
_CANVAS_TASKS = frozenset({"celery.chain", "celery.chord", "celery.chord_unlock", "celery.group"})

#: The envelope has defaults for these headers and properties. A signature gets new IDs when it is sent without them.
_HEADERS = frozenset(
    {"id", "root_id", "parent_id", "group", "group_index", "retries", "replaced_task_nesting", "eta", "expires"}
)
_PROPERTIES = frozenset({"correlation_id", "expiration"})
_OPTIONS = frozenset({"task_id", "root_id", "parent_id", "group_id", "group_index", "chord"})


def copy_task(
    stored: Mapping[str, Any], task_id: str, copy_encoded: Callable[[Mapping[str, Any]], str]
) -> dict[str, str]:
    """Return the arguments of the copy, or raise ``InvalidPayload``.

    Args:
        copy_encoded: Returns the new body of a message that isn't plain JSON.
    """
    try:
        envelope = json.loads(stored["envelope"])
        headers, properties = _without(envelope["headers"], _HEADERS), _without(envelope["properties"], _PROPERTIES)
    except (LookupError, TypeError, ValueError, AttributeError, RecursionError):
        raise InvalidPayload("arguments.envelope", "This must be a JSON object with headers and properties.") from None
    if (task := str(headers.get("task"))) in _CANVAS_TASKS:
        raise InvalidPayload("arguments", f"A copy of {task} would overwrite the results of its canvas. Redrive it.")
    if envelope.get("is_base64"):
        body = copy_encoded(stored)
    else:
        decode_body(envelope, body := stored.get("body", ""))
        args, kwargs, embedded = json.loads(body)
        body = body if (own := leave_canvas(embedded)) == embedded else json.dumps([args, kwargs, own])
    envelope |= {"headers": headers, "properties": properties}
    return {"task_id": task_id, "body": body, "envelope": json.dumps(envelope, separators=(",", ":"))}


def leave_canvas(embedded: Any) -> Any:
    """Return the last part of a body without the chain and the chord. Callbacks belong to the call, so they stay."""
    if not isinstance(embedded, dict):
        return embedded
    return {name: None if name in ("chain", "chord") else _without_ids(each) for name, each in embedded.items()}


def _without_ids(value: Any) -> Any:
    match value:
        case {"task": str(), "options": dict(options), **rest}:
            kwargs = {"kwargs": _without_ids(rest.get("kwargs"))} if rest.get("subtask_type") else {}
            return {**value, **kwargs, "options": _without_ids(_without(options, _OPTIONS))}
        case dict():
            return {key: _without_ids(each) for key, each in value.items()}
        case list() | tuple():
            return list(map(_without_ids, value))
    return value


def _without(values: Mapping[str, Any], names: frozenset[str]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if name not in names}
