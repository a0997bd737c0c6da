"""A stand-in for ``JobLink``, through which a handler reports progress to its worker and receives stop requests."""

from collections.abc import Callable
from datetime import datetime

from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.stops import Stop
from django_pgbroker.worker.handlers.link import find_deadline
from django_pgbroker.worker.handlers.progress import ProgressBuffer


class RecordingLink:
    """Records a handler's reports in a test. ``now`` returns the database's time in epoch seconds."""

    def __init__(self, now: Callable[[], float | None]) -> None:
        self._now = now
        self.stop: Stop | None = None
        self.buffer = ProgressBuffer()
        self.reports: list[Progress] = []

    def find_stop(self, lease_token: int) -> Stop | None:
        return self.stop

    def deadline_of(self, claim: ClaimedJob, elapsed_seconds: float) -> datetime | None:
        return find_deadline(claim, elapsed_seconds, self._now())

    def beat(self, lease_token: int) -> None:
        """Do nothing, because leases don't expire in a test."""

    def report_progress(self, job_id: int, lease_token: int, progress: Progress) -> None:
        self.reports.append(progress)
        self.buffer.report(job_id, lease_token, progress)

    def mark_has_steps(self, job_id: int, lease_token: int) -> None:
        self.buffer.mark(job_id, lease_token)
