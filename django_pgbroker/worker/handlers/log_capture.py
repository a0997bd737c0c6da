"""Copy the log records of a running job to its worker, as the project's filters leave them."""

import logging
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from contextvars import ContextVar
from copy import copy
from typing import Any, NamedTuple, cast

from django.utils.log import AdminEmailHandler

from django_pgbroker import telemetry
from django_pgbroker.domain.failures.tracebacks import format_traceback
from django_pgbroker.domain.job_logs import MAX_MESSAGE_LENGTH, LogLine
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.redaction import redact
from django_pgbroker.domain.text import abridge
from django_pgbroker.worker.handlers.log_filters import copy_filter
from django_pgbroker.worker.handlers.log_tap import JobLogHandler, TapFilter, observers

#: The logger of ``ctx.logger`` has this prefix, followed by the job type.
LOGGER_PREFIX = "django_pgbroker.jobs."

_MAX_NAME_LENGTH = 200

type AddLine = Callable[[ClaimedJob, LogLine], None]


class LogTarget(NamedTuple):
    add_line: AddLine
    claim: ClaimedJob


log_target: ContextVar[LogTarget | None] = ContextVar("pgbroker_log_target", default=None)


def _observe(record: logging.LogRecord) -> None:
    if record.name != telemetry.logger.name:
        _save(record, was_dispatched=True)


def _watch_filters(handler: logging.Handler) -> None:
    if handler.filters and type(handler.filters[-1]) is not _Passed:
        handler.filters = [*_own_filters(handler), _Passed()]


observers[_observe] = _watch_filters


class JobLogOnly(logging.Logger):
    """An unregistered twin of a logger, for the records that are saved although the project's levels turn them off."""

    def isEnabledFor(self, level: int) -> bool:  # noqa: N802
        return True

    def handle(self, record: logging.LogRecord) -> None:
        _save(record, was_dispatched=False)


class _Passed(threading.local):
    """The last filter of a project's handler. Running the others again would disturb a rate limit or a sampler."""

    record: logging.LogRecord | None = None

    def filter(self, record: logging.LogRecord) -> bool:
        self.record = record if log_target.get() else None
        return True


def _own_filters(filterer: logging.Filterer) -> list[Any]:
    return [each for each in filterer.filters if type(each) not in (_Passed, TapFilter)]


def _save(record: logging.LogRecord, *, was_dispatched: bool) -> None:
    if (target := log_target.get()) is None:
        return
    try:
        logger = logging.getLogger(str(record.name))
        filtered = record if was_dispatched else _run_filters(logger, record)
        filtered = filtered and _apply_filters(filtered, telemetry.find_handlers(logger, JobLogHandler), was_dispatched)
    except Exception as error:
        filtered = _with_message(record, f"Could not filter a message: {type(error).__name__}")
    if filtered:
        target.add_line(target.claim, _make_line(filtered))


def _apply_filters(
    record: logging.LogRecord, handlers: Sequence[logging.Handler], was_dispatched: bool
) -> logging.LogRecord | None:
    """Return the record as the filters of the project's handlers leave it, or ``None`` if they all reject it."""
    # The filters of a handler for errors, such as a limit on emails, aren't meant for other records.
    ordinary = [each for each in handlers if each.level <= max(record.levelno, logging.WARNING)]
    handlers = ordinary or [each for each in handlers if not isinstance(each, AdminEmailHandler)]
    filtered, is_accepted = record, not handlers
    for handler in handlers:
        last = handler.filters[-1] if handler.filters else None
        if was_dispatched and handler.level <= record.levelno and isinstance(last, _Passed):
            result = last.record if last.record and last.record.created >= record.created else None
        else:
            result = _run_filters(handler, copy(filtered)) if handler.filters else filtered
        if result and (listener := getattr(handler, "listener", None)):  # Of a QueueHandler.
            result = _apply_filters(result, listener.handlers, was_dispatched=False)
        if result:
            filtered, is_accepted = (filtered if result is record else result), True
    if not is_accepted and record.name.startswith(LOGGER_PREFIX) and record.msg:
        # A record of ctx.logger is only left out because of its text. RequireDebugTrue, for example, rejects any text.
        is_accepted = not _apply_filters(_with_message(record, ""), handlers, was_dispatched=False)
    return filtered if is_accepted else None


def _run_filters(owner: logging.Filterer, record: logging.LogRecord) -> logging.LogRecord | None:
    """Use copies, so that a filter doesn't count a record twice, or one that its handler never received."""
    filterer = logging.Filterer()
    filterer.filters = [each for each in map(copy_filter, _own_filters(owner)) if each is not None]
    return cast("logging.LogRecord", filterer.filter(record)) or None


def _with_message(record: logging.LogRecord, message: str) -> logging.LogRecord:
    return logging.makeLogRecord(vars(record) | {"msg": message, "args": (), "exc_info": None, "exc_text": None})


def _make_line(record: logging.LogRecord) -> LogLine:
    """Format a record now, while its arguments are unchanged and the job's secrets are known."""
    try:
        parts = [record.getMessage()]
    except Exception as error:
        parts = [f"Could not format the message at {record.pathname}:{record.lineno}: {type(error).__name__}"]
    if record.exc_text:
        parts.append(record.exc_text)
    elif record.exc_info:
        with suppress(Exception):
            parts += [format_traceback(raised).rstrip()] if (raised := record.exc_info[1]) is not None else []
    if record.stack_info:
        parts.append(record.stack_info)
    level, source = (
        limit_message(str(record.levelname), _MAX_NAME_LENGTH),
        limit_message(str(record.name), _MAX_NAME_LENGTH),
    )
    return LogLine(record.created, level, source, limit_message("\n".join(parts)))


def limit_message(text: str, limit: int = MAX_MESSAGE_LENGTH) -> str:
    """Return storable text without secrets. A long text keeps its start and its end."""
    text = redact(text)
    return text if len(text) <= limit and text.isprintable() else sanitise_text(abridge(text, limit), 2 * limit)
