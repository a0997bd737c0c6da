"""Middleware that logs the start and end of each handler."""

import logging
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import cache
from time import perf_counter

from django_pgbroker.middleware.around import NOTHING, AroundMiddleware
from django_pgbroker.worker.handlers.context import JobContext
from django_pgbroker.worker.handlers.log_capture import LOGGER_PREFIX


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
