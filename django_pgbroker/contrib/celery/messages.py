"""A Celery task message, and its stored form: the arguments of a job."""

import json
from base64 import b64decode, b64encode
from collections.abc import Mapping
from datetime import datetime
from functools import cache
from typing import Any, NamedTuple

from celery.utils.imports import symbol_by_name
from celery.utils.time import maybe_iso8601, maybe_make_aware
from kombu import Message
from kombu.serialization import prepare_accept_content
from kombu.utils import json as kombu_json

from django_pgbroker.contrib.celery.app import get_app, read_setting
from django_pgbroker.contrib.celery.names import node_name
from django_pgbroker.domain.celery_arguments import EMPTY_REPRS, OWN_REPRS_PROPERTY, load_json
from django_pgbroker.domain.celery_reprs import guess_own_reprs, read_mark, write_mark

_DEFAULT_FORMAT = {"content_type": "application/json", "content_encoding": "utf-8", "is_base64": False}
_MISSING = object()

_encoder = kombu_json.JSONEncoder(separators=(",", ":"))
_import_class = cache(symbol_by_name)


class TaskMessage(NamedTuple):
    """A message of Celery's protocol 2, on its way to one queue. ``body`` is serialized, and may be compressed."""

    queue: str
    body: str | bytes
    content_type: str
    content_encoding: str
    headers: dict[str, Any]
    properties: dict[str, Any]

    @property
    def task_name(self) -> str:
        return str(self.headers["task"])

    @property
    def task_id(self) -> Any:
        return self.headers["id"]

    @property
    def priority(self) -> int:
        return int(self.properties.get("priority") or 0)

    @property
    def eta(self) -> datetime | None:
        """The earliest start. A naive time is in UTC, unless Celery's ``enable_utc`` is off."""
        if not (text := self.headers.get("eta")):
            return None
        app = get_app()
        eta: datetime = maybe_make_aware(maybe_iso8601(text), None if app.conf.enable_utc else app.timezone, False)
        return eta

    @property
    def time_limits(self) -> tuple[float | None, float | None]:
        """The hard and the soft limit of this call, if it has its own."""
        hard, soft = self.headers.get("timelimit") or (None, None)
        return hard, soft

    @property
    def stamps(self) -> dict[str, Any]:
        stamps = self.headers.get("stamps") or {}
        return {name: stamps.get(name) for name in self.headers.get("stamped_headers") or ()}

    def to_arguments(self) -> dict[str, str]:
        """Both parts are text, because ``jsonb`` would reorder keys and refuse NUL. JSON stays readable."""
        is_text = isinstance(self.body, str) and self.content_type == "application/json"
        body = self.body if is_text else b64encode(self.body.encode() if isinstance(self.body, str) else self.body)
        task_id = str(self.task_id).replace("\0", "")
        body_format = dict(zip(_DEFAULT_FORMAT, (self.content_type, self.content_encoding, not is_text), strict=True))
        properties = dict(self.properties)
        own = properties.pop(OWN_REPRS_PROPERTY, None)
        envelope = {
            "queue": self.queue,
            **_without(_DEFAULT_FORMAT, body_format),
            # A sender other than Celery may write no reprs, which must not be taken for empty ones.
            "headers": _without(_default_headers(task_id), dict.fromkeys(EMPTY_REPRS) | self.headers),
            "properties": _without(_default_properties(task_id, self.queue), properties),
        }
        text = body if isinstance(body, str) else body.decode()
        if isinstance(own, list):
            envelope |= write_mark(own, text if is_text else None)
        elif is_text and self._seems_to_have_default_reprs():
            envelope |= write_mark((), text)
        return {"task_id": task_id, "body": text, "envelope": _encoder.encode(envelope)}

    def _seems_to_have_default_reprs(self) -> bool:
        """The search can't make this guess for a message from another sender."""
        try:
            args, kwargs, _ = load_json(self.body)
            return not guess_own_reprs(self.headers, self.properties, args, kwargs)
        except (TypeError, ValueError, RecursionError):
            return False

    @classmethod
    def from_arguments(cls, arguments: Mapping[str, Any]) -> "TaskMessage":
        task_id, text = arguments["task_id"], arguments["envelope"]
        # kombu's decoder is much slower, and is only needed for the values that its encoder has marked.
        envelope = _DEFAULT_FORMAT | (kombu_json.loads(text) if '"__type__"' in text else json.loads(text))
        mark = {} if (own := read_mark(envelope)) is None else {OWN_REPRS_PROPERTY: own}
        return cls(
            envelope["queue"],
            b64decode(arguments["body"]) if envelope["is_base64"] else arguments["body"],
            envelope["content_type"],
            envelope["content_encoding"],
            _default_headers(task_id) | envelope["headers"],
            _default_properties(task_id, envelope["queue"]) | envelope["properties"] | mark,
        )

    def to_request(self, task: Any, hostname: str = node_name()) -> Any:
        """Return the worker's ``Request``. Raises ``ContentDisallowed`` if ``accept_content`` forbids the body."""
        received = Message(
            self.body,
            content_type=self.content_type,
            content_encoding=self.content_encoding,
            headers=self.headers,
            properties=self.properties,
            delivery_info=self.properties["delivery_info"],
            accept=prepare_accept_content(read_setting(task.app, "accept_content")),
        )
        return _import_class(task.Request)(received, app=task.app, task=task, hostname=hostname)


# The envelope leaves out these values, because a smaller row is faster to store. They are part of the stored format.


def _default_headers(task_id: str) -> dict[str, Any]:
    return {
        "lang": "py", "id": task_id, "root_id": task_id, "parent_id": None, "shadow": None, "eta": None,
        "expires": None, "group": None, "group_index": None, "retries": 0, "timelimit": [None, None],
        **EMPTY_REPRS, "ignore_result": False, "replaced_task_nesting": 0,
        "stamped_headers": None, "stamps": {},
    }  # fmt: skip


def _default_properties(task_id: str, queue: str) -> dict[str, Any]:
    delivery_info = {"exchange": "", "routing_key": queue}
    return {"correlation_id": task_id, "delivery_mode": 2, "delivery_info": delivery_info, "priority": 0}


def _without(defaults: Mapping[str, Any], values: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value != defaults.get(name, _MISSING)}
