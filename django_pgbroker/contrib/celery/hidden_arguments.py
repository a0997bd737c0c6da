"""Keep a task's credentials out of its errors and of Celery's own log records."""

import logging
from collections.abc import Iterator
from functools import partial
from typing import Any

from django_pgbroker.contrib.celery.reprs import OWN_REPRS_PROPERTY
from django_pgbroker.domain.celery_arguments import EMPTY_REPRS, Call
from django_pgbroker.domain.celery_credentials import find_in_call, hide_reprs
from django_pgbroker.domain.celery_reprs import guess_own_reprs, pick_own_reprs
from django_pgbroker.domain.redaction import Secrets, active_secrets
from django_pgbroker.domain.sensitive import list_texts
from django_pgbroker.runtime.hidden_arguments import find_parameters
from django_pgbroker.runtime.redaction import redact_fields

#: These loggers add the reprs of a task's arguments, and its traceback, to their records as ``data``.
_LOGGERS = ("celery.app.trace", "celery.worker.strategy")


def read_call(task: str, request: Any) -> Call:
    """Return the call of a ``Request`` or a ``Context``. Do so before the task runs, which can change its arguments."""
    args, kwargs = request.args or (), request.kwargs or {}
    reprs = {name: getattr(request, name, None) for name in EMPTY_REPRS}
    properties = getattr(request, "request_dict", request).get("properties") or {}
    if not isinstance(own := properties.get(OWN_REPRS_PROPERTY), list):
        own = guess_own_reprs(reprs, properties, args, kwargs)
    return Call(task, args, kwargs, 0, **pick_own_reprs(reprs, own))


def watch_call(secrets: Secrets, call: Call) -> Secrets:
    """Add the credentials of a decoded call. The stored message lacks those of a retry, and a pickle isn't read."""
    secrets.add_later(partial(_list_texts, call))
    return secrets


def _list_texts(call: Call) -> Iterator[str]:
    for _, value in find_in_call(call, find_parameters):
        yield from list_texts(value)


def filter_celerys_records() -> None:
    for name in _LOGGERS:
        logging.getLogger(name).addFilter(_redact_data)


def _redact_data(record: logging.LogRecord) -> bool:
    if isinstance(data := getattr(record, "data", None), dict):
        given = {"argsrepr": data.get("args"), "kwargsrepr": data.get("kwargs")}
        reprs = hide_reprs(str(data.get("name")), given, find_parameters)
        hidden = data | {name.removesuffix("repr"): text for name, text in reprs.items()}
        record.data = hidden = redact_fields(hidden) if active_secrets.get() else hidden
        if record.args is data:
            record.args = hidden
    return True
