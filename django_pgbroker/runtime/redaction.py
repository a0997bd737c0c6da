"""Keep hidden arguments out of the log records and validation errors of the code that handles them."""

import logging
import sys
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

from django_pgbroker.domain.failures.tracebacks import is_oversized, summarize_traceback
from django_pgbroker.domain.redaction import REDACTED, Secrets, active_secrets, redact
from django_pgbroker.domain.sensitive import list_texts
from django_pgbroker.domain.text import bounded_repr, bounded_str
from django_pgbroker.lazy import lazy_function
from django_pgbroker.telemetry import make_stand_in

_protect_sentry = lazy_function("django_pgbroker.contrib.sentry.integration.protect_events")
_copy_stack = lazy_function("django_pgbroker.domain.failures.stand_ins.copy_stack")

_installed: set[object] = set()


class RedactedError(Exception):
    """Replaces an exception in a log record of a job with hidden arguments."""


@contextmanager
def redacting(secrets: Secrets | None = None) -> Iterator[None]:
    """Redact ``secrets`` inside the block, and the sensitive arguments that are loaded there."""
    token = active_secrets.set(Secrets() if secrets is None else secrets)
    try:
        yield
    finally:
        active_secrets.reset(token)


def remember_secrets(arguments: Mapping[str, Any], names: Collection[str]) -> None:
    """Redact these arguments for the rest of the enclosing ``redacting()`` block, if there is one."""
    if (secrets := active_secrets.get()) is not None:
        redact_log_records()
        secrets.add(text for name in names for text in list_texts(arguments.get(name)))


def redact_fields(value: Any, levels: int = 10) -> Any:
    """Return structured log data without the active secrets. Unaffected values keep their types."""
    if type(value) is dict and levels:
        return {redact_fields(key, 0): redact_fields(each, levels - 1) for key, each in value.items()}
    with suppress(Exception):
        if REDACTED not in (text := bounded_str(value)) and REDACTED not in bounded_repr(value):
            return value
        return text
    return REDACTED


def uses_sentry() -> bool:
    """Return whether the project has imported sentry-sdk 2 or later. Version 1 has another API."""
    return hasattr(sys.modules.get("sentry_sdk"), "isolation_scope")


def redact_log_records() -> None:
    """Redact the records of jobs with secrets as they are created. A filter would miss all loggers but one."""
    create = logging.getLogRecordFactory()
    if create in _installed:
        return

    def create_redacted(*args: Any, **kwargs: Any) -> logging.LogRecord:
        record = create(*args, **kwargs)
        if active_secrets.get():
            _redact_message(record)
            _redact_exception(record)
        return record

    if uses_sentry():
        _protect_sentry()
    _installed.add(create_redacted)
    logging.setLogRecordFactory(create_redacted)


def _redact_message(record: logging.LogRecord) -> None:
    if type(record.msg) is dict:
        error = _read_error(record.msg.get("exc_info"))
        record.msg = redact_fields(record.msg)
        if error is not None:  # structlog's formatter ignores the record's own exception.
            record.msg["exc_info"] = make_stand_in(error, RedactedError)
        return
    try:
        message = record.getMessage()
    except Exception:  # The logging module would print the arguments to stderr.
        record.msg, record.args = redact_fields(f"{record.msg} {redact_fields(record.args)}"), ()
        return
    if (redacted := redact(message)) != message or redact_fields(record.args) is not record.args:
        record.msg, record.args = redacted, ()


def _read_error(exc_info: Any) -> BaseException | None:
    """Accept the same forms as a logger's methods."""
    if isinstance(exc_info, BaseException):
        return exc_info
    if isinstance(exc_info, tuple):
        return next((each for each in exc_info if isinstance(each, BaseException)), None)
    return sys.exception() if exc_info else None


def _redact_exception(record: logging.LogRecord) -> None:
    """Leave an error tracker no real frames. Without an exception, Sentry would report those of the current stack."""
    error = record.exc_info[1] if record.exc_info else None
    if isinstance(error, RedactedError):
        return
    if error is not None:
        stand_in = make_stand_in(error, RedactedError)
        with suppress(Exception):  # An exception's own methods can raise.
            if is_oversized(error):  # The copy has no causes.
                record.exc_text = summarize_traceback(error).removesuffix("\n")
    elif record.exc_info or record.stack_info or (record.levelno or 0) >= logging.ERROR:  # makeLogRecord() sets none.
        stand_in = RedactedError(record.getMessage()).with_traceback(_copy_stack(record.pathname))
        record.exc_text = " "  # A formatter then prints no traceback.
    else:
        return
    record.exc_info = (type(stand_in), stand_in, stand_in.__traceback__)
