"""Structured logging. Each event has a stable name, a message and fields, and untrusted text is escaped."""

import logging
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from typing import Any

from django_pgbroker.domain.failures.tracebacks import (
    cut_stack,
    is_oversized,
    is_safe_to_print,
    summarize_error,
    summarize_traceback,
)
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.text import abridge, bounded_str, make_printable
from django_pgbroker.lazy import lazy_function

_MAX_MESSAGE_LENGTH = 4_000

make_stand_in = lazy_function("django_pgbroker.domain.failures.stand_ins.make_stand_in")

#: The correlation IDs of a job that reports an error, such as by email, and of a job that reports a failed report.
_REPORT, _LAST_REPORT = "pgbroker.error-report", "pgbroker.error-report.last"

#: While an error is being logged: the correlation ID of the jobs that log handlers enqueue.
report_correlation_id: ContextVar[str | None] = ContextVar("pgbroker_report_correlation_id", default=None)
_is_about_last_report: ContextVar[bool] = ContextVar("pgbroker_is_about_last_report", default=False)

#: Nothing logs here or knows this name. If it is disabled, so were all existing loggers, and not ours in particular.
_unused_logger = logging.getLogger("django_pgbroker.unused")


class OversizedError(Exception):
    """Replaces an exception in a log record if it is too large for a handler to format."""


def get_named_loggers() -> dict[str, Any]:
    """Return Python's live registry of loggers, which also contains placeholders."""
    return logging.root.manager.loggerDict


def enable_loggers() -> None:
    """Undo ``disable_existing_loggers``. A project can configure logging at any time, as in ``setup_logging``."""
    for name, each in list(get_named_loggers().items()):
        if name.partition(".")[0] == logger.name and isinstance(each, logging.Logger):
            each.disabled = False


def get_logger(name: str) -> logging.Logger:
    """Return a logger whose records are escaped before any handler sees them."""
    if _unused_logger.disabled:
        enable_loggers()
    found = logging.getLogger(name)
    found.addFilter(_escape_record)
    found.addFilter(_keep_sentence)
    return found


def _escape_record(record: logging.LogRecord) -> bool:
    """Change only the records that need it, so that error trackers can still group the others by template."""
    # The handler reports a message that cannot be formatted. Structured loggers pass objects other than strings.
    with suppress(Exception):
        if isinstance(record.msg, str | BaseException) and not (message := record.getMessage()).isprintable():
            record.msg, record.args = make_printable(message), ()
    with suppress(Exception):
        if record.exc_info and (error := record.exc_info[1]) is not None and not is_safe_to_print(error):
            record.exc_text = summarize_traceback(error).removesuffix("\n")
            if is_oversized(error):
                record.exc_info = (
                    OversizedError,
                    OversizedError(summarize_error(error)),
                    cut_stack(record.exc_info[2]),
                )
    return True


def _keep_sentence(record: logging.LogRecord) -> bool:
    """Keep the message of a ``ctx.logger`` record, which structlog's ``ExtraAdder`` replaces with ``record.event``."""
    attributes = vars(record)
    if "structlog" not in sys.modules or "event" not in attributes or "sentence" in attributes:
        return True
    with suppress(Exception):  # The handler reports a message that cannot be formatted.
        attributes["sentence"] = record.getMessage()
        formatters = (handler.formatter for handler in find_handlers(logging.getLogger(record.name)))
        formatter_class = sys.modules["structlog"].stdlib.ProcessorFormatter
        if attributes["event"] is None and any(isinstance(each, formatter_class) for each in formatters):
            attributes["event"] = attributes.pop("sentence")
    return True


@contextmanager
def reporting_error(correlation_id: str | None) -> Iterator[None]:
    """Mark the jobs that are enqueued while an error is logged. Pass the correlation ID of the job that failed.

    If error mail is sent by a job that fails, each mail causes another. The marks let ``end_error_loop`` stop that.
    """
    with ExitStack() as stack:
        next_id = _LAST_REPORT if correlation_id in (_REPORT, _LAST_REPORT) else _REPORT
        stack.callback(report_correlation_id.reset, report_correlation_id.set(next_id))
        stack.callback(_is_about_last_report.reset, _is_about_last_report.set(correlation_id == _LAST_REPORT))
        yield


def end_error_loop(record: logging.LogRecord) -> bool:
    """A log filter that lowers an error to a warning if it is about the report of a failed report."""
    if record.levelno < logging.ERROR or not _is_about_last_report.get():
        return True
    record.levelno, record.levelname = logging.WARNING, logging.getLevelName(logging.WARNING)
    return logging.getLogger(record.name).isEnabledFor(logging.WARNING)


def _drop_variables(record: logging.LogRecord) -> bool:
    """The frames of an error that isn't about one job can have the hidden arguments of any job."""
    if record.exc_info and (error := record.exc_info[1]) is not None and "job" not in getattr(record, "fields", ()):
        stand_in = make_stand_in(error, Exception)
        record.exc_info = (type(stand_in), stand_in, stand_in.__traceback__)
    return True


logger = get_logger("django_pgbroker")
logger.addFilter(end_error_loop)
logger.addFilter(_drop_variables)


def find_handlers(found: logging.Logger, skip: type | tuple[()] = logging.NullHandler) -> list[logging.Handler]:
    """Return the handlers that receive a logger's records."""
    inherited = find_handlers(found.parent, skip) if found.propagate and found.parent else []
    return [handler for handler in found.handlers if not isinstance(handler, skip)] + inherited


def emit(
    level: int, event: str, message: str, *, about: JobIdentity | None = None, exc_info: Any = None, **fields: Any
) -> None:
    """Log an event. Structured handlers can read ``record.event``, ``record.sentence`` and ``record.fields``.

    Args:
        event: A stable dotted name, such as ``lease.lost``.
        message: A sentence. It must not contain a job's arguments or result.
        about: The job that the event is about. Its fields come first.
    """
    if _unused_logger.disabled:
        enable_loggers()
    if logger.isEnabledFor(level):
        if about is not None:
            fields = about._asdict() | fields
        fields = {key: _clean(value) if isinstance(value, str) else value for key, value in fields.items()}
        shown = " ".join(f"{key}={_clean(value)}" for key, value in fields.items())
        sentence = _clean(message)
        logger.log(
            level,
            "%s: %s%s",
            event,
            sentence,
            f" ({shown})" if shown else "",
            exc_info=exc_info,
            extra={"event": event, "sentence": sentence, "fields": fields},
        )


def _clean(value: object) -> str:
    return make_printable(abridge(bounded_str(value), _MAX_MESSAGE_LENGTH))


def debug(event: str, message: str, **fields: Any) -> None:
    emit(logging.DEBUG, event, message, **fields)


def info(event: str, message: str, **fields: Any) -> None:
    emit(logging.INFO, event, message, **fields)


def warning(event: str, message: str, **fields: Any) -> None:
    """Log a problem that django_pgbroker handles by itself."""
    emit(logging.WARNING, event, message, **fields)


def error(event: str, message: str, **fields: Any) -> None:
    """Log a problem that needs an operator."""
    about = fields.get("about")
    with reporting_error(about.correlation_id if about else None):
        emit(logging.ERROR, event, message, **fields)
