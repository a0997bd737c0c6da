"""The arguments of an outbox job, and their validation."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.destinations import Destination
from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import InvalidArguments, InvalidPayload, PayloadTooLarge, show_value
from django_pgbroker.domain.names import OUTBOX_PREFIX, suggest
from django_pgbroker.domain.payload import encode_saved_value
from django_pgbroker.runtime.payloads import explain_size_limit, find_size_limit

#: Valid in an HTTP header, and as an SQS group or deduplication ID.
TOKEN = re.compile("[!-~]{1,128}")

_TASK_FIELDS = {"task": str, "args": list, "kwargs": dict}
_UUID = re.compile("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)


@dataclass(eq=False)
class Message:
    """An outbox message. It is compared by identity, because a cloned job has the same message ID as its original."""

    message_id: str
    payload: Any
    key: str | None = None


_encoder = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"))


def encode_body(value: object) -> bytes:
    try:
        return _encoder.encode(value).encode()
    except TypeError:
        raise Discard("The payload is not JSON. Edit it, and redrive the message.") from None


def has_valid_headers(message: Message) -> bool:
    """Return whether the ID and key can be sent. A job that didn't come from ``publish()`` can have any values."""
    has_id = isinstance(message.message_id, str) and TOKEN.fullmatch(message.message_id)
    return bool(has_id) and isinstance(message.key, str | None)


def is_complete_task(destination: Destination, payload: object) -> bool:
    """Return whether a payload is a message that Celery built. ``contrib.celery.brokers`` stores those."""
    return destination.celery and isinstance(payload, dict) and payload.keys() >= {"message", "queue", "declaration"}


def find_queue(destination: Destination, message: Message) -> str:
    """Return the queue of a message. A complete Celery message has its own."""
    return str(message.payload["queue"]) if is_complete_task(destination, message.payload) else destination.queue


def check_payload(destination: Destination, payload: object) -> None:
    """Require plain JSON within the size limit. A consumer couldn't restore the other types that jobs allow."""
    settings = get_settings()
    try:
        encode_saved_value(payload, "payload", find_size_limit(settings))
    except PayloadTooLarge as error:
        raise explain_size_limit(error, settings) from None
    if destination.celery:
        check_celery_task(payload)


def check_change(destination: Destination, old: Mapping[str, Any], new: Mapping[str, Any]) -> None:
    """Refuse an edit or a clone that ``publish()`` could not have stored."""
    job_type = OUTBOX_PREFIX + destination.name
    if new.get("key") != old.get("key"):
        raise InvalidArguments(
            job_type, "key", "The key determines the order and cannot change. Publish a new message instead."
        )
    if not _UUID.fullmatch(new["message_id"]):
        raise InvalidArguments(job_type, "message_id", "The ID must be a UUID. Keep it, or use str(uuid.uuid4()).")
    if not is_complete_task(destination, old.get("payload")):
        check_payload(destination, new["payload"])
    elif new["payload"] != old["payload"]:
        raise InvalidArguments(job_type, "payload", "A message that Celery built cannot change. Send the task again.")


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
