"""A Celery task message, and its stored form: the arguments of a job."""

from base64 import b64decode, b64encode
from collections.abc import Mapping
from datetime import datetime
from typing import Any, NamedTuple

from celery.utils.imports import symbol_by_name
from celery.utils.time import maybe_iso8601, maybe_make_aware
from kombu import Message
from kombu.serialization import prepare_accept_content
from kombu.utils import json

from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.names import node_name

#: Headers that are left out while they have these values, so that a job's row stays small.
_DEFAULT_HEADERS: dict[str, object] = {
    **dict.fromkeys(("shadow", "eta", "expires", "group", "group_index", "parent_id", "stamped_headers")),
    "lang": "py",
    "retries": 0,
    "replaced_task_nesting": 0,
}
_REQUIRED = object()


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

    def to_arguments(self) -> dict[str, str]:
        """Both parts are text, because ``jsonb`` would reorder keys and refuse NUL. JSON stays readable."""
        is_text = isinstance(self.body, str) and self.content_type == "application/json"
        envelope = {
            "queue": self.queue,
            "content_type": self.content_type,
            "content_encoding": self.content_encoding,
            "is_base64": not is_text,
            "headers": {
                name: value for name, value in self.headers.items() if value != _DEFAULT_HEADERS.get(name, _REQUIRED)
            },
            "properties": self.properties,
        }
        body = self.body if is_text else b64encode(self.body.encode() if isinstance(self.body, str) else self.body)
        return {
            "task_id": str(self.task_id).replace("\0", ""),
            "body": body if isinstance(body, str) else body.decode(),
            "envelope": json.dumps(envelope),
        }

    @classmethod
    def from_arguments(cls, arguments: Mapping[str, Any]) -> "TaskMessage":
        envelope = json.loads(arguments["envelope"])
        return cls(
            envelope["queue"],
            b64decode(arguments["body"]) if envelope["is_base64"] else arguments["body"],
            envelope["content_type"],
            envelope["content_encoding"],
            _DEFAULT_HEADERS | envelope["headers"],
            envelope["properties"],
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
            accept=prepare_accept_content(task.app.conf.accept_content),
        )
        return symbol_by_name(task.Request)(received, app=task.app, task=task, hostname=hostname)
