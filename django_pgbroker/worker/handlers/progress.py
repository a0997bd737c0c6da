"""Buffer the progress of running jobs until a poll cycle saves it."""

import threading
import time
from collections.abc import Callable, Sequence

from django_pgbroker import telemetry
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.progress import Progress, ProgressReport
from django_pgbroker.domain.records import AckReport, AttemptResult

#: The minimum time between two saves.
INTERVAL_SECONDS = 1.0


class ProgressBuffer:
    """The latest report of each claim. Handlers report from any thread, and the main thread saves."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._reports: dict[int, ProgressReport] = {}
        self._refused: set[int] = set()
        self._taken: Sequence[ProgressReport] = ()
        self._written_at = -INTERVAL_SECONDS

    def report(self, job_id: int, lease_token: int, progress: Progress) -> None:
        with self._lock:
            if lease_token not in self._refused:
                self._reports[lease_token] = ProgressReport(job_id, lease_token, progress)

    def mark(self, job_id: int, lease_token: int) -> None:
        """Record that the job has steps or a cursor, which must be deleted when it finishes."""
        with self._lock:
            if lease_token not in self._refused:
                self._reports.setdefault(lease_token, ProgressReport(job_id, lease_token, None))

    def take(self, results: Sequence[AttemptResult]) -> Sequence[ProgressReport]:
        """Return the reports to save: all of them once a second, and always those of the jobs in ``results``."""
        if not self._reports:
            return ()
        now = self._clock()
        with self._lock:
            if now - self._written_at >= INTERVAL_SECONDS:
                self._written_at = now
                self._taken, self._reports = list(self._reports.values()), {}
            else:
                finished = [result.lease_token for result in results if result.lease_token in self._reports]
                self._taken = [self._reports.pop(token) for token in finished]
        # A job can have a lost claim and a new one. The newer token wins.
        self._taken = list({report.job_id: report for report in sorted(self._taken)}.values())
        return self._taken

    def end_cycle(self, acknowledged: AckReport, identify: Callable[[int, int], JobIdentity]) -> None:
        """Finish a poll cycle. Keep the reports of locked rows, and refuse further reports of stale claims."""
        taken, self._taken = self._taken, ()
        if not any(acknowledged):
            return
        self._keep([report for report in taken if report.job_id in acknowledged.busy])
        for report in taken:
            if report.job_id in acknowledged.stale:
                self._refuse(report, identify(report.job_id, report.lease_token))

    def _refuse(self, report: ProgressReport, about: JobIdentity) -> None:
        with self._lock:
            self._refused.add(report.lease_token)
            self._reports.pop(report.lease_token, None)
        message = "Ignored a progress update because the job's lease is no longer held."
        telemetry.info("progress.refused", message, about=about, token=report.lease_token)

    def put_back(self) -> None:
        """Restore the reports of a poll cycle that failed."""
        taken, self._taken = self._taken, ()
        self._keep(taken)

    def _keep(self, reports: Sequence[ProgressReport]) -> None:
        with self._lock:
            for report in reports:
                newer = self._reports.get(report.lease_token)
                if newer is None or newer.progress is None:
                    self._reports[report.lease_token] = report
