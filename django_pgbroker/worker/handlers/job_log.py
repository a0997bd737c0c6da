"""Log each job's start, completion and INFO messages, for ``pgbroker_worker -v 2``. Failures are always logged."""

import logging
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from django_pgbroker import telemetry
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.worker.handlers.context import JobContext
from django_pgbroker.worker.handlers.link import Directory


class _Console(logging.StreamHandler):  # type: ignore[type-arg]
    """Print the records that no other handler takes."""

    def filter(self, record: logging.LogRecord) -> bool:
        handlers = telemetry.find_handlers(logging.getLogger(record.name))
        return not any(each.level <= record.levelno for each in handlers if each is not self)


class JobLog:
    """Callers check ``is_enabled`` first. A logging handler that raises never affects a job."""

    is_enabled = False

    @contextmanager
    def enabled(self) -> Iterator[None]:
        """Log at INFO in this process. Use standard error if the project has no logging handler for a message."""
        own_console = _Console()
        with ExitStack() as undo:
            for logger in (telemetry.logger, logging.root):
                undo.callback(logger.setLevel, logger.level)
                logger.setLevel(min(logger.getEffectiveLevel(), logging.INFO))
            telemetry.logger.addHandler(own_console)
            undo.callback(telemetry.logger.removeHandler, own_console)
            # Not a handler on the root logger, which would turn off basicConfig().
            if fallback := logging.lastResort:
                undo.callback(fallback.setLevel, fallback.level)
                undo.callback(fallback.setFormatter, fallback.formatter)
                fallback.setLevel(logging.INFO)
                fallback.setFormatter(logging.Formatter(logging.BASIC_FORMAT))
            self.is_enabled = True
            undo.callback(setattr, self, "is_enabled", False)
            yield

    def started(self, ctx: JobContext) -> None:
        message = f"{ctx.job_type} started (attempt {ctx.attempt} of {ctx.max_attempts})."
        with suppress(Exception):
            telemetry.info("job.started", message, about=JobIdentity(**ctx.log_fields))

    def returned(self, result: AttemptResult, claim: ClaimedJob, directory: Directory, *, is_cancelled: bool) -> None:
        """Log the committed outcome of a handler that returned."""
        name, seconds = directory.job_types[claim.job_type_id].name, result.run_microseconds / 1_000_000
        about = directory.identify(claim)
        with suppress(Exception):
            if is_cancelled:
                telemetry.info("job.cancelled", f"{name} was cancelled while it ran.", about=about)
            else:
                telemetry.info("job.completed", f"{name} completed in {seconds:.3f}s.", about=about)


job_log = JobLog()
