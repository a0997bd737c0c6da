"""Build the event for a failed attempt, drop its duplicates, and keep job arguments out of events."""

from collections.abc import Iterator
from logging import LogRecord
from typing import Any

import sentry_sdk
from sentry_sdk.utils import current_stacktrace, event_from_exception

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import TIMED_OUT, is_readable
from django_pgbroker.domain.errors import JobFailed
from django_pgbroker.domain.failures.tracebacks import is_oversized
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.redaction import Secrets, active_secrets, redact
from django_pgbroker.domain.stops import JobStopped
from django_pgbroker.runtime.redaction import redact_fields, redacting

type Event = dict[str, Any]
type Hint = dict[str, Any]

_MECHANISM = {"type": "pgbroker", "handled": False}
_TASK_LOGGERS = ("django.tasks", "django_tasks")

#: The parts of an event that can contain a handler's data, besides exceptions and contexts.
_FREE_TEXT = ("message", "logentry", "extra", "tags", "user", "fingerprint")

_MAX_DEPTH = 10


def build_failure(result: AttemptResult, error: BaseException | None) -> tuple[Event, Hint]:
    """Return an event with the traceback of ``error``, or with only the stored class and message."""
    kind = result.error.error_class if result.error else "django_pgbroker.DeadLetter"
    module, _, name = kind.rpartition(".")
    stored = {"module": module, "type": name, "value": result.error.message if result.error else result.reason}
    is_timeout = kind == TIMED_OUT and type(error) is JobStopped
    if error is None or not (is_timeout or is_readable(result.error)) or is_oversized(error):
        return {"exception": {"values": [{**stored, "mechanism": dict(_MECHANISM)}]}}, {}
    # Version 3 reads the client's options itself.
    options: dict[str, Any] = {}
    if sentry_sdk.VERSION.startswith("2."):
        options["client_options"] = sentry_sdk.get_client().options
    built, hint = event_from_exception(error, mechanism=dict(_MECHANISM), **options)
    event: Event = dict(built)
    if is_timeout:  # The traceback shows where the handler was stopped.
        event["exception"]["values"][-1].update(stored)
    return event, hint


def filter_event(event: Event, hint: Hint) -> Event | None:
    """Process every event of the project, in a job or not."""
    record: LogRecord | None = hint.get("log_record")
    if record and _repeats_failure(record):
        return None
    if crumbs := event.get("breadcrumbs"):
        crumbs["values"] = [each for each in crumbs["values"] if not _is_own_query(each)]
    secrets = active_secrets.get()  # It is also set while a hook runs.
    if secrets or (record and record.name == telemetry.logger.name):
        scrub(event, secrets, keeps_variables=False)
    elif "exception" in event:  # Our frames can have the URLs in the settings, for example if one is invalid.
        scrub(event, None, keeps_variables=True)
    return event


def hide_secrets(event: Event, _: Hint | None, secrets: Secrets | None = None) -> Event:
    """Process every event without the integration. Sentry's own for Celery reports a task's real exception."""
    if secrets := active_secrets.get() or secrets:
        scrub(event, secrets, keeps_variables=False)
    return event


def _repeats_failure(record: LogRecord) -> bool:
    """Return whether the record is about a failed attempt, which the tracer reports."""
    if record.name in _TASK_LOGGERS:
        return record.exc_info is not None and record.exc_info[0] is JobFailed
    name = getattr(record, "event", None) if record.name == telemetry.logger.name else None
    if name == "job.overdue":
        return bool(vars(record)["fields"]["reclaimed"])
    return name in ("job.dead", "job.failed", "job.timed_out", "handler.abandoned")


def _is_own_query(crumb: dict[str, Any]) -> bool:
    """The parameters of these statements are the arguments and results of jobs."""
    return crumb.get("category") == "query" and "pgbroker." in str(crumb.get("message"))


def scrub(event: Event, secrets: Secrets | None, *, keeps_variables: bool) -> None:
    """Remove local variables and hidden arguments. The frames of django_pgbroker never keep their variables."""
    _attach_stack(event)
    for frame in _list_frames(event):
        if secrets or not keeps_variables or _is_in(frame, "django_pgbroker."):
            frame.pop("vars", None)
    if not secrets:
        return
    if event.get("type") == "transaction":
        event["spans"] = []
    with redacting(secrets):
        for exception in event.get("exception", {}).get("values", ()):
            exception["value"] = _redact(exception.get("value"))
        event.update({key: _redact(event[key]) for key in _FREE_TEXT if key in event})
        contexts = event.get("contexts", {})
        contexts.update({name: _redact(value) for name, value in contexts.items() if name != "trace"})
        if crumbs := event.get("breadcrumbs"):
            crumbs["values"] = [_redact_breadcrumb(each) for each in crumbs["values"]]


def _attach_stack(event: Event) -> None:
    """Apply ``attach_stacktrace`` early. The SDK would add the stack and its variables after the last processor."""
    has_stack = not {"exception", "stacktrace", "threads"}.isdisjoint(event)
    if has_stack or event.get("type") or not sentry_sdk.get_client().options["attach_stacktrace"]:
        return
    frames = [each for each in current_stacktrace()["frames"] if not _is_in(each, "django_pgbroker.contrib.")]
    event["threads"] = {"values": [{"stacktrace": {"frames": frames}, "crashed": False, "current": True}]}


def _list_frames(event: Event) -> Iterator[dict[str, Any]]:
    for key in ("exception", "threads"):
        for value in event.get(key, {}).get("values", ()):
            yield from (value.get("stacktrace") or {}).get("frames", ())


def _is_in(frame: dict[str, Any], package: str) -> bool:
    return (frame.get("module") or "").startswith(package)


def _redact_breadcrumb(crumb: dict[str, Any]) -> dict[str, Any]:
    """Return a copy. Query parameters are left out, because a model field may have converted them."""
    if isinstance(data := crumb.get("data"), dict):
        data = {key: value for key, value in data.items() if key != "db.params"}
    return {**crumb, "message": _redact(crumb.get("message")), "data": _redact(data)}


def _redact(value: Any, depth: int = _MAX_DEPTH) -> Any:
    if isinstance(value, str):
        return redact(value)
    if depth and isinstance(value, dict):
        return {_redact(key, 0): _redact(each, depth - 1) for key, each in value.items()}
    if depth and isinstance(value, list | tuple):
        return [_redact(each, depth - 1) for each in value]
    return None if value is None else redact_fields(value)
