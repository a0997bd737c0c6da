"""What happened, in words: the only place that writes log lines. Called by worker, duties and operations."""

import logging
from contextlib import suppress
from typing import Any

from django_pgbroker.domain.failures.tracebacks import (
    is_oversized,
    is_safe_to_print,
    summarize_error,
    summarize_traceback,
)
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.text import abridge, bounded_str, make_printable

_LONGEST_MESSAGE = 4_000


class OversizedError(Exception):
    """Replaces an exception in a log record if it is too large for a handler to format."""


def get_logger(name: str) -> logging.Logger:
    """Return a logger whose records are escaped before any handler sees them."""
    found = logging.getLogger(name)
    found.addFilter(_escape_record)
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
                record.exc_info = (OversizedError, OversizedError(summarize_error(error)), record.exc_info[2])
    return True


logger = get_logger("django_pgbroker")


def enable_loggers() -> None:
    """Undo ``disable_existing_loggers``, which only finds these loggers if the settings import django_pgbroker."""
    for name, each in list(logging.root.manager.loggerDict.items()):
        if name.partition(".")[0] == logger.name and isinstance(each, logging.Logger):
            each.disabled = False


def emit(
    level: int, event: str, message: str, *, about: JobIdentity | None = None, exc_info: Any = None, **fields: Any
) -> None:
    """Log one event; its fields travel as ``record.event`` and ``record.fields`` for structured handlers.

    Args:
        level: a level of the logging module.
        event: a stable dotted name such as ``lease.lost``.
        message: the sentence for people; it never holds payloads.
        about: the job that the event is about. Its fields come first.
        exc_info: an exception to show with its traceback.
        fields: ids and numbers of the event.
    """
    if logger.isEnabledFor(level):
        if about is not None:
            fields = about._asdict() | fields
        fields = {key: _clean(value) if isinstance(value, str) else value for key, value in fields.items()}
        shown = " ".join(f"{key}={_clean(value)}" for key, value in fields.items())
        logger.log(
            level,
            "%s: %s%s",
            event,
            _clean(message),
            f" ({shown})" if shown else "",
            exc_info=exc_info,
            extra={"event": event, "fields": fields},
        )


def _clean(value: object) -> str:
    return make_printable(abridge(bounded_str(value), _LONGEST_MESSAGE))


def debug(event: str, message: str, **fields: Any) -> None:
    """An event that only a developer wants to see."""
    emit(logging.DEBUG, event, message, **fields)


def info(event: str, message: str, **fields: Any) -> None:
    """An event of ordinary operation."""
    emit(logging.INFO, event, message, **fields)


def warning(event: str, message: str, **fields: Any) -> None:
    """An event that an operator should know, although the broker deals with it."""
    emit(logging.WARNING, event, message, **fields)


def error(event: str, message: str, **fields: Any) -> None:
    """An event that needs somebody."""
    emit(logging.ERROR, event, message, **fields)
