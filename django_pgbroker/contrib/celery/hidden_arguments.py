"""Keep a task's credentials out of its errors and of Celery's own log records."""

import logging
import pickle
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import chain
from typing import Any

from django_pgbroker.domain.celery_arguments import EMPTY_REPRS, OWN_REPRS_PROPERTY, Body, Call, list_calls
from django_pgbroker.domain.celery_credentials import find_in_call, hide_reprs
from django_pgbroker.domain.celery_reprs import guess_own_reprs, pick_own_reprs
from django_pgbroker.domain.credentials import cut_after_name, find_credentials
from django_pgbroker.domain.redaction import Secrets, active_secrets
from django_pgbroker.domain.sensitive import list_texts
from django_pgbroker.runtime.hidden_arguments import find_parameters
from django_pgbroker.runtime.redaction import redact_fields

#: These loggers add the reprs of a task's arguments, and its traceback, to their records as ``data``.
_LOGGERS = ("celery.app.trace", "celery.worker.strategy")

#: These log a whole message as text: the consumer if it can't run the task, and the pool at the level DEBUG.
_MESSAGE_LOGGERS = ("celery.worker.consumer.consumer", "celery.pool")

_LATER_STEPS = ("callbacks", "errbacks", "chain", "chord")


def read_call(task: str, request: Mapping[str, Any]) -> Call:
    """Return the call in the fields of a task's ``self.request``. Do so before the task can change its arguments."""
    args, kwargs = request.get("args") or (), request.get("kwargs") or {}
    reprs = {name: request.get(name) for name in EMPTY_REPRS}
    properties = request.get("properties") or {}
    if not isinstance(own := properties.get(OWN_REPRS_PROPERTY), list):
        own = guess_own_reprs(reprs, properties, args, kwargs)
    return Call(task, args, kwargs, 0, **pick_own_reprs(reprs, own))


def watch_request(secrets: Secrets, task: str, request: Mapping[str, Any]) -> Secrets:
    """Add the credentials of a task that is about to run, and may then remove them from its arguments.

    Most tasks never need them, and a copy costs less than the search.
    """
    copy = None
    with suppress(Exception):  # A project's own serializer can return any object.
        copy = pickle.dumps(request)
    secrets.add_later(lambda: list_request_texts(task, pickle.loads(copy) if copy else request))  # noqa: S301
    return secrets


def list_request_texts(task: str, request: Mapping[str, Any]) -> Iterator[str]:
    """Yield the credentials of a task's own call, of the calls that it carries, and of its headers."""
    own = read_call(task, request)
    body = Body(list(own.args), dict(own.kwargs), {name: request.get(name) for name in _LATER_STEPS})
    found = [find_in_call(call, find_parameters) for call in list_calls(task, body, own._asdict())]
    for _, value in chain(*found, find_credentials(request)):
        yield from list_texts(value)


def filter_celerys_records() -> None:
    for name in _LOGGERS:
        logging.getLogger(name).addFilter(_redact_data)
    for name in _MESSAGE_LOGGERS:
        logging.getLogger(name).addFilter(_redact_message)


def _redact_message(record: logging.LogRecord) -> bool:
    if isinstance(record.args, tuple):
        record.args = tuple(map(_hide_in_text, record.args))
    return True


def _hide_in_text(value: object) -> object:
    return hidden if isinstance(value, str | dict) and (hidden := cut_after_name(str(value))) != str(value) else value


def _redact_data(record: logging.LogRecord) -> bool:
    if isinstance(data := getattr(record, "data", None), dict):
        given = {"argsrepr": data.get("args"), "kwargsrepr": data.get("kwargs")}
        reprs = hide_reprs(str(data.get("name")), given, find_parameters)
        hidden = data | {name.removesuffix("repr"): text for name, text in reprs.items()}
        record.data = hidden = redact_fields(hidden) if active_secrets.get() else hidden
        if record.args is data:
            record.args = hidden
    return True
