"""The arguments of an outbox job."""

import json
from dataclasses import dataclass
from typing import Any

from django_pgbroker.domain.errors import InvalidPayload, show_value
from django_pgbroker.domain.names import suggest

_TASK_FIELDS = {"task": str, "args": list, "kwargs": dict}


@dataclass(eq=False)
class Message:
    """Compared by identity, because a cloned job has the same ID as its original."""

    message_id: str
    payload: Any
    key: str | None = None


_encoder = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"))


def encode_body(value: object) -> bytes:
    return _encoder.encode(value).encode()


def check_celery_task(payload: object) -> None:
    """Raise ``InvalidPayload`` unless the payload describes a call of a Celery task."""
    if not isinstance(payload, dict) or not payload.get("task"):
        raise InvalidPayload(
            "payload", "A Celery destination needs a task name. Pass {'task': 'shop.add', 'args': [1], 'kwargs': {}}."
        )
    for name, value in payload.items():
        if name not in _TASK_FIELDS:
            raise InvalidPayload("payload", f"Unknown key {show_value(name)}. {suggest(name, _TASK_FIELDS)}")
        if not isinstance(value, _TASK_FIELDS[name]):
            raise InvalidPayload(
                f"payload.{name}", f"Expected a {_TASK_FIELDS[name].__name__}, got {type(value).__name__}."
            )
