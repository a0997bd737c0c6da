"""Middleware that logs the start and end of each handler, and a filter that adds the running job to any record."""

import logging
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import cache
from time import perf_counter

from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.middleware.around import NOTHING, AroundMiddleware
from django_pgbroker.worker.handlers.context import JobContext, current_job
from django_pgbroker.worker.handlers.log_capture import LOGGER_PREFIX

_NAMES = {name: name for name in JobIdentity._fields} | {"job": "job_id"}


class LoggingMiddleware(AroundMiddleware):
    """Log the start and end of every handler to `django_pgbroker.jobs.<job type>` at `INFO` level."""

    def around(self, ctx: JobContext) -> AbstractContextManager[None]:
        # Not ctx.logger.isEnabledFor(), which is true whenever job logs are saved. The job's page has the times.
        return _logging(ctx) if _find_logger(ctx.job_type).isEnabledFor(logging.INFO) else NOTHING


@cache
def _find_logger(job_type: str) -> logging.Logger:
    """Return the logger behind ``ctx.logger``, to check its level without creating an adapter for each job."""
    return logging.getLogger(f"{LOGGER_PREFIX}{job_type}")


@contextmanager
def _logging(ctx: JobContext) -> Iterator[None]:
    started = perf_counter()
    ctx.logger.info("Handler started (job=%s attempt=%s)", ctx.id, ctx.attempt, extra={"event": "handler.started"})
    how = "finished"
    try:
        yield
    except BaseException as error:
        how = f"raised {type(error).__name__}"
        raise
    finally:
        seconds = perf_counter() - started
        ctx.logger.info(
            "Handler %s after %.3fs (job=%s attempt=%s)",
            how,
            seconds,
            ctx.id,
            ctx.attempt,
            extra={"event": "handler.finished", "fields": {"seconds": round(seconds, 6), "how": how}},
        )


class ContextLogFilter(logging.Filter):
    """A logging filter that adds the running job to log records.

    It sets `job_id`, `job_type`, `queue`, `tenant`, `attempt`, `worker` and `correlation_id`. Outside a job the values
    are `"-"`. Existing attributes are kept. The values are also added to `record.fields`.
    """

    def filter(self, record: logging.LogRecord) -> bool:
        ctx = current_job()
        fields = ctx.log_fields if ctx else {}
        for name, attribute in _NAMES.items():
            if not hasattr(record, attribute):
                setattr(record, attribute, fields.get(name, "-"))
        if ctx:
            record.fields = {**fields, **getattr(record, "fields", {})}
        return True
