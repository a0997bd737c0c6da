"""Copy the log records of a running handler to its worker, without changing what logging handlers receive.

A handler on the root logger would miss loggers that don't propagate, and would turn off Python's default output to
standard error. So three methods of ``logging.Logger`` are wrapped instead. Outside a job they behave as before.
"""

import logging
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import cache, lru_cache, update_wrapper
from types import MethodType
from typing import Any, NamedTuple

from django_pgbroker import telemetry
from django_pgbroker.domain.failures.tracebacks import format_traceback, summarize_error
from django_pgbroker.domain.job_logs import MAX_MESSAGE_LENGTH, LogLine
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.redaction import redact
from django_pgbroker.domain.text import abridge, bounded_str, is_cheap_to_print
from django_pgbroker.registry import JobType

#: The logger of ``ctx.logger`` has this prefix, followed by the job type.
LOGGER_PREFIX = "django_pgbroker.jobs."

_MAX_NAME_LENGTH = 200
_SCALARS = frozenset({str, int, float, bool, type(None)})

type AddLine = Callable[[ClaimedJob, LogLine], None]


class LogTarget(NamedTuple):
    add_line: AddLine
    claim: ClaimedJob
    job_type: JobType


log_target: ContextVar[LogTarget | None] = ContextVar("pgbroker_log_target", default=None)

#: Whether the last level that was checked is only enabled for the capture.
_is_capture_only = ContextVar("pgbroker_is_capture_only", default=False)
_is_formatting = ContextVar("pgbroker_is_formatting", default=False)


class _GuardedLog:
    """Replaces ``Logger._log``, so that a call that the project's levels turn off can't fail or hang a job.

    It is a descriptor because, for all other calls, a wrapper's frame would be reported as the caller.
    """

    def __init__(self, log: Callable[..., None]) -> None:
        self._log = log

    def __get__(self, logger: logging.Logger | None, _owner: type | None = None) -> Callable[..., None]:
        if logger is None:
            return self._log
        if not _is_capture_only.get():
            return MethodType(self._log, logger)
        _is_capture_only.set(False)
        return MethodType(self._log_safely, logger)

    def _log_safely(self, logger: logging.Logger, level: int, /, *args: Any, **kwargs: Any) -> None:
        if _is_formatting.get():  # An argument's __str__() logs.
            return
        token = _is_formatting.set(True)
        try:
            kwargs["stacklevel"] = kwargs.get("stacklevel", 1) + 1
            self._log(logger, level, _bound(args[0]), tuple(map(_bound, args[1])), *args[2:], **kwargs)
        except Exception as error:
            if target := log_target.get():
                message = limit_message(f"Could not log a message: {summarize_error(error)}")
                source = limit_message(logger.name, _MAX_NAME_LENGTH)
                target.add_line(target.claim, LogLine(time.time(), logging.getLevelName(level), source, message))
        finally:
            _is_formatting.reset(token)


def _bound(value: object) -> object:
    return value if type(value) in _SCALARS or is_cheap_to_print(value) else bounded_str(value)


@cache
def install() -> None:
    """Capture records wherever ``log_target`` is set, for the rest of the process."""
    is_enabled, call_handlers = logging.Logger.isEnabledFor, logging.Logger.callHandlers

    def is_enabled_or_captured(self: logging.Logger, level: int) -> bool:
        is_logged = is_enabled(self, level)
        is_capture_only = not is_logged and _captures_info(self, level)
        if is_capture_only is not _is_capture_only.get():
            _is_capture_only.set(is_capture_only)
        return is_logged or is_capture_only

    def call_handlers_and_capture(self: logging.Logger, record: logging.LogRecord) -> None:
        if (target := log_target.get()) is None or self is telemetry.logger:
            call_handlers(self, record)
            return
        if is_enabled(self, record.levelno) or not _captures_info(self, record.levelno):
            call_handlers(self, record)
        # After the handlers, because their filters may remove personal data from the record.
        target.add_line(target.claim, _make_line(record))

    # Handlers such as loguru's find the caller by skipping the frames of the logging module.
    call_handlers_and_capture.__code__ = call_handlers_and_capture.__code__.replace(co_filename=logging.__file__)
    update_wrapper(call_handlers_and_capture, call_handlers)
    logging.Logger.isEnabledFor = is_enabled_or_captured  # type: ignore[method-assign]
    logging.Logger._log = _GuardedLog(logging.Logger._log)  # type: ignore[method-assign,assignment]
    logging.Logger.callHandlers = call_handlers_and_capture  # type: ignore[method-assign]


def _captures_info(logger: logging.Logger, level: int) -> bool:
    """Return whether this is one of the project's own loggers, and only the root logger's level silences it.

    Libraries are left alone, because some log URLs and headers with credentials at INFO.
    """
    if level < logging.INFO or (target := log_target.get()) is None:
        return False
    if logger is telemetry.logger or logger.disabled or logger.manager.disable >= level:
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
