"""Find the arguments inside a job that carries a message: a Celery task, or an outbox message."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Any

from django_pgbroker.domain.celery_arguments import Body, Call, decode_body, list_calls, load_json, read_reprs
from django_pgbroker.domain.celery_outbox import read_task
from django_pgbroker.domain.errors import InvalidPayload
from django_pgbroker.domain.payload import TYPES_KEY

#: Every such job has one of these arguments. They are short, so they also stay in the row of a payload file.
MESSAGE_KEYS = ("task_id", "message_id")

#: The only argument of a schedule from Celery's ``beat_schedule``.
BEAT_KEY = "entry"


def may_be_message(names: Collection[str]) -> bool:
    return any(key in names for key in MESSAGE_KEYS)


def find_payload(arguments: object) -> Any:
    """Return the payload of an outbox message, or ``None`` for another job."""
    match arguments:
        case {"message_id": _, "payload": payload, **rest} if rest.keys() <= {"key", TYPES_KEY}:
            return payload
    return None


def find_calls(arguments: object, *, with_reprs: bool = False) -> Iterator[Call]:
    """Yield the calls of the Celery message in a job's arguments. Raises ``InvalidPayload`` after the readable ones."""
    match arguments, find_payload(arguments):
        case {"task_id": _, "body": body, "envelope": str(text)}, _:
            envelope = _load_envelope(text)
        case _, {"message": _} as payload if stored := read_task(payload):
            body, envelope = stored["body"], _load_envelope(stored["envelope"])
        case _, {"task": str(task), **rest} if rest.keys() <= {"args", "kwargs"}:
            args, kwargs = rest.get("args", []), rest.get("kwargs", {})
            if isinstance(args, list) and isinstance(kwargs, dict):
                yield from list_calls(task, Body(args, kwargs, {}))
            return
        case _:
            return
    if envelope:
        if with_reprs:
            yield read_reprs(envelope["headers"])
        try:
            yield from list_calls(str(envelope["headers"]["task"]), decode_body(envelope, body))
        except RecursionError:
            raise InvalidPayload("body", "The task's arguments are nested too deeply.") from None


def _load_envelope(text: str) -> dict[str, Any]:
    """It is empty if the job only happens to have the same argument names."""
    with suppress(ValueError, RecursionError):
        match load_json(text):
            case {"headers": {"task": _}} as envelope:
                return dict(envelope)
    return {}
