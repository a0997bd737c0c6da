"""Log the start and completion of each job, for ``pgbroker_worker -v 2``. Failures are always logged."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from django_pgbroker import telemetry
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.worker.handlers.context import JobContext
from django_pgbroker.worker.handlers.link import Directory


class JobLog:
    """Callers check ``is_enabled`` first. A logging handler that raises never affects a job."""

    is_enabled = False

    @contextmanager
    def enabled(self) -> Iterator[None]:
        """Log jobs in this process. Use standard error if the project has no logging handler for INFO messages."""
        logger, console = telemetry.logger, logging.StreamHandler()
        former_level = logger.level
        handled_from = min((each.level for each in telemetry.find_handlers(logger)), default=logging.CRITICAL + 1)
        if handled_from > logging.INFO:
            console.addFilter(lambda record: record.levelno < handled_from)
            logger.addHandler(console)
        logger.setLevel(min(logger.getEffectiveLevel(), logging.INFO))
        self.is_enabled = True
        try:
            yield
        finally:
            self.is_enabled = False
            logger.setLevel(former_level)
            logger.removeHandler(console)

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
