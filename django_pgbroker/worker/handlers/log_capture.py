"""Copy the log records of a running handler to its worker, without changing what logging handlers receive.

A handler on the root logger would miss loggers that don't propagate, and would turn off Python's default output to
standard error. So two methods of ``logging.Logger`` are wrapped instead. Outside a job they behave as before.
"""

import logging
import sys
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import cache, lru_cache
from typing import NamedTuple

from django_pgbroker import telemetry
from django_pgbroker.domain.failures.tracebacks import format_traceback
from django_pgbroker.domain.job_logs import MAX_MESSAGE_LENGTH, LogLine
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.redaction import redact
from django_pgbroker.domain.text import abridge
from django_pgbroker.registry import JobType

#: The logger of ``ctx.logger`` has this prefix, followed by the job type.
LOGGER_PREFIX = "django_pgbroker.jobs."

_MAX_NAME_LENGTH = 200

type AddLine = Callable[[ClaimedJob, LogLine], None]


class LogTarget(NamedTuple):
    add_line: AddLine
    claim: ClaimedJob
    job_type: JobType


log_target: ContextVar[LogTarget | None] = ContextVar("pgbroker_log_target", default=None)


@cache
def install() -> None:
    """Capture records wherever ``log_target`` is set, for the rest of the process."""
    is_enabled, call_handlers = logging.Logger.isEnabledFor, logging.Logger.callHandlers

    def is_enabled_or_captured(self: logging.Logger, level: int) -> bool:
        return is_enabled(self, level) or (level >= logging.INFO and _captures_info(self, level))

    def call_handlers_and_capture(self: logging.Logger, record: logging.LogRecord) -> None:
        if (target := log_target.get()) is None or self is telemetry.logger:
            call_handlers(self, record)
            return
        if is_enabled(self, record.levelno) or not is_enabled_or_captured(self, record.levelno):
            call_handlers(self, record)
        # After the handlers, because their filters may remove personal data from the record.
        target.add_line(target.claim, _make_line(record))

    logging.Logger.isEnabledFor = is_enabled_or_captured  # type: ignore[method-assign]
    logging.Logger.callHandlers = call_handlers_and_capture  # type: ignore[method-assign]


def _captures_info(logger: logging.Logger, level: int) -> bool:
    """Return whether this is one of the project's own loggers, and only the root logger's level silences it.

    Libraries are left alone, because some log URLs and headers with credentials at INFO.
    """
    target = log_target.get()
    if target is None or logger is telemetry.logger or logger.disabled or logger.manager.disable >= level:
        return False
    ancestor = logger
    while ancestor.parent is not None:
        if ancestor.level:
            return False
        ancestor = ancestor.parent
    package = logger.name.partition(".")[0]
    own_package = target.job_type.handler.__module__.partition(".")[0]
    return logger.name.startswith(LOGGER_PREFIX) or package == own_package or not _is_library(package)


@lru_cache(maxsize=1000)
def _is_library(package: str) -> bool:
    module = sys.modules.get(package)
    location = getattr(module, "__file__", None) or str(getattr(module, "__path__", ""))
    return package in sys.stdlib_module_names or "site-packages" in location or "dist-packages" in location


def _make_line(record: logging.LogRecord) -> LogLine:
    """Format a record now, while its arguments are unchanged and the job's secrets are known."""
    try:
        parts = [record.getMessage()]
    except Exception as error:
        parts = [f"Could not format the message at {record.pathname}:{record.lineno}: {type(error).__name__}"]
    with suppress(Exception):
        if record.exc_text:
            parts.append(record.exc_text)
        elif record.exc_info and record.exc_info[1] is not None:
            parts.append(format_traceback(record.exc_info[1]).rstrip())
    if record.stack_info:
        parts.append(record.stack_info)
    level, source = (sanitise_text(str(each), _MAX_NAME_LENGTH) for each in (record.levelname, record.name))
    return LogLine(record.created, level, source, limit_message("\n".join(parts)))


def limit_message(text: str) -> str:
    """Return storable text without secrets. A long text keeps its start and its end."""
    return sanitise_text(abridge(redact(text), MAX_MESSAGE_LENGTH), 2 * MAX_MESSAGE_LENGTH)
