"""Copy log records to the log of the running job: those of ``ctx.logger``, and those that reach a ``JobLogHandler``."""

import logging
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from copy import copy
from typing import NamedTuple

from django_pgbroker import telemetry
from django_pgbroker.domain.failures.tracebacks import is_oversized, summarize_traceback
from django_pgbroker.domain.job_logs import MAX_MESSAGE_LENGTH, LogLine
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.redaction import redact
from django_pgbroker.domain.text import abridge

#: The logger of ``ctx.logger`` has this prefix, followed by the job type.
LOGGER_PREFIX = "django_pgbroker.jobs."

_MAX_NAME_LENGTH = 200

type AddLine = Callable[[ClaimedJob, LogLine], None]


class LogTarget(NamedTuple):
    add_line: AddLine
    claim: ClaimedJob


log_target: ContextVar[LogTarget | None] = ContextVar("pgbroker_log_target", default=None)


# A NullHandler, because it needs no lock, and code that looks for a logger's output should skip it.
class JobLogHandler(logging.NullHandler):
    """A logging handler that saves records in the log of the running job. Outside a job, it saves nothing.

    Its filters and formatter decide what is saved. On the root logger, they also apply to `ctx.logger`.

    Examples:
        ```python
        LOGGING = {
            "version": 1,
            "disable_existing_loggers": False,
            "handlers": {"job": {"class": "django_pgbroker.JobLogHandler"}},
            "root": {"handlers": ["job"]},
            "loggers": {"shop": {"level": "INFO"}},
        }
        ```
    """

    def handle(self, record: logging.LogRecord) -> bool:
        self.save(record)
        # Python prints warnings only while a logger has no handler at all. Listing this one must not silence them.
        if (fallback := logging.lastResort) and record.levelno >= fallback.level:
            handlers = telemetry.find_handlers(logging.getLogger(record.name), skip=())
            if handlers[:1] == [self] and all(isinstance(each, JobLogHandler) for each in handlers):
                fallback.handle(record)
        return True

    def save(self, record: logging.LogRecord) -> None:
        """Filter and format a copy of a record, and add it to the running job's log."""
        if (target := log_target.get()) is None or record.name == telemetry.logger.name:
            return
        record = copy(record)
        if result := self.filter(record):
            target.add_line(target.claim, self._make_line(result if isinstance(result, logging.LogRecord) else record))

    def _make_line(self, record: logging.LogRecord) -> LogLine:
        """Format a record now, while its arguments are unchanged and the job's secrets are known."""
        with suppress(Exception):
            if record.exc_info and not record.exc_text and (raised := record.exc_info[1]) and is_oversized(raised):
                record.exc_text = summarize_traceback(raised).rstrip()
        try:
            message = self.format(record).removesuffix("\n ")  # The blank traceback of a redacted record.
        except Exception as error:
            message = f"Could not format the message at {record.pathname}:{record.lineno}: {type(error).__name__}"
        level, source = (limit_message(str(each), _MAX_NAME_LENGTH) for each in (record.levelname, record.name))
        return LogLine(record.created, level, source, limit_message(message))


def find_job_handler(logger_name: str) -> JobLogHandler | None:
    """Return the project's handler that receives a logger's records."""
    handlers = telemetry.find_handlers(logging.getLogger(logger_name), skip=())
    return next((each for each in handlers if isinstance(each, JobLogHandler)), None)


_default_handler = JobLogHandler()


class JobLogOnly(logging.Logger):
    """An unregistered twin of the logger behind ``ctx.logger``. It saves records, whatever the project's levels are."""

    def isEnabledFor(self, level: int) -> bool:  # noqa: N802
        return True

    def handle(self, record: logging.LogRecord) -> None:
        (find_job_handler(self.name) or find_job_handler("root") or _default_handler).save(record)


def limit_message(text: str, limit: int = MAX_MESSAGE_LENGTH) -> str:
    """Return storable text without secrets. A long text keeps its start and its end."""
    text = redact(text)
    return text if len(text) <= limit and text.isprintable() else sanitise_text(abridge(text, limit), 2 * limit)
