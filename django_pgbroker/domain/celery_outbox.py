"""Convert the Celery task in an outbox message to the stored form of a task, and back."""

import json
from base64 import b64encode
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from django_pgbroker.domain.celery_arguments import OWN_REPRS, OWN_REPRS_PROPERTY, load_json


def read_task(payload: object) -> dict[str, Any] | None:
    """Return the ``body`` and ``envelope`` of a message that Celery has built, or of a call from ``publish()``."""
    match payload:
        case {"message": str(text), "queue": _, "declaration": _}:
            with suppress(TypeError, ValueError, LookupError, AttributeError, RecursionError):
                envelope = json.loads(text)
                if isinstance(body := load_json(json.dumps(envelope.pop("body"))), bytes):
                    envelope["is_base64"], body = True, b64encode(body).decode()
                envelope[OWN_REPRS] = envelope.get("properties", {}).get(OWN_REPRS_PROPERTY)
                return {"body": body, "envelope": json.dumps(envelope)}
        case {"task": str(task), **rest} if rest.keys() <= {"args", "kwargs"}:
            body = json.dumps([rest.get("args"), rest.get("kwargs"), {}], default=str)
            return {"body": body, "envelope": json.dumps({"headers": {"task": task}, OWN_REPRS: []})}
    return None


def write_task(payload: Mapping[str, Any], task: Mapping[str, Any]) -> dict[str, Any]:
    """Return a payload with a changed form of its task, for display."""
    if "message" in payload:
        return {**payload, "message": json.dumps({"body": task["body"], **json.loads(task["envelope"])})}
    parts = zip(("args", "kwargs"), json.loads(task["body"]), strict=False)
    return {**payload, **{name: value for name, value in parts if name in payload}}
