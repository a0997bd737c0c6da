"""Keep sensitive arguments out of the log records and validation errors of the code that handles them."""

import logging
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

from django_pgbroker.domain.failures.tracebacks import (
    cut_stack,
    format_traceback,
    is_oversized,
    summarize_error,
    summarize_traceback,
)
from django_pgbroker.domain.redaction import REDACTED, Secrets, active_secrets, redact
from django_pgbroker.domain.sensitive import list_texts
from django_pgbroker.domain.text import bounded_repr, bounded_str

_installed: set[object] = set()


class RedactedError(Exception):
    """Replaces an exception in a log record if its traceback contains a sensitive argument."""


@contextmanager
def redacting(secrets: Secrets | None = None) -> Iterator[None]:
    """Redact ``secrets`` inside the block, and the sensitive arguments that are loaded there."""
    if secrets is not None:
        _install_record_factory()
    token = active_secrets.set(secrets or Secrets())
    try:
        yield
    finally:
        active_secrets.reset(token)


def remember_secrets(arguments: Mapping[str, Any], names: Collection[str]) -> None:
    """Redact these arguments for the rest of the enclosing ``redacting()`` block, if there is one."""
    if (secrets := active_secrets.get()) is not None:
        _install_record_factory()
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


def _install_record_factory() -> None:
    """Redact log records as they are created. A filter would miss the records of all loggers but one."""
    create = logging.getLogRecordFactory()
    if create in _installed:
        return

    def create_redacted(*args: Any, **kwargs: Any) -> logging.LogRecord:
        record = create(*args, **kwargs)
        if active_secrets.get() is not None:
            _redact_message(record)
            _redact_exception(record)
        return record

    _installed.add(create_redacted)
    logging.setLogRecordFactory(create_redacted)


def _redact_message(record: logging.LogRecord) -> None:
    if type(record.msg) is dict:
        record.msg = redact_fields(record.msg)
        return
    try:
        message = record.getMessage()
    except Exception:  # The logging module would print the arguments to stderr.
        record.msg, record.args = redact_fields(f"{record.msg} {redact_fields(record.args)}"), ()
        return
    if (redacted := redact(message)) != message or redact_fields(record.args) is not record.args:
        record.msg, record.args = redacted, ()


def _redact_exception(record: logging.LogRecord) -> None:
    if not record.exc_info or (error := record.exc_info[1]) is None or type(error) is RedactedError:
        return
    summary = type(error).__name__
    with suppress(Exception):
        if not is_oversized(error) and REDACTED not in format_traceback(error):
            return
        summary, record.exc_text = summarize_error(error), redact(summarize_traceback(error)).removesuffix("\n")
    record.exc_info = (RedactedError, RedactedError(summary), cut_stack(record.exc_info[2]))
