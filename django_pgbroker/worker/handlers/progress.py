"""Buffer the progress of running jobs until a poll cycle saves it."""

import threading
import time
from bisect import bisect
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate

from django_pgbroker import telemetry
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.payload import count_bytes
from django_pgbroker.domain.progress import Progress, ProgressReport
from django_pgbroker.domain.records import AckReport, AttemptResult

#: The minimum time between two saves.
INTERVAL_SECONDS = 1.0

#: Stages are sent whole, so a poll cycle takes only as many as a slow network carries in time.
_STAGE_BYTES = 65_536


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

    def limit_outcomes(self, results: Sequence[AttemptResult], limit: int) -> int:
        """Lower ``limit`` so that the reports of the first outcomes fit into one poll cycle."""
        if not self._reports:
            return limit
        return _count_fitting(self._reports.get(each.lease_token) for each in results[:limit])

    def take(self, results: Sequence[AttemptResult]) -> Sequence[ProgressReport]:
        """Return the reports to save: those of the jobs in ``results``, and once a second the others that fit."""
        if not self._reports:
            return ()
        now = self._clock()
        with self._lock:
            taken = [report for each in results if (report := self._reports.pop(each.lease_token, None))]
            if now - self._written_at >= INTERVAL_SECONDS:
                self._written_at = now
                reports = [*taken, *self._reports.values()]
                taken += [self._reports.pop(each.lease_token) for each in reports[len(taken) : _count_fitting(reports)]]
        # A job can have a lost claim and a new one. The newer token wins.
        self._taken = list({report.job_id: report for report in sorted(taken)}.values())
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


def _count_fitting(reports: Iterable[ProgressReport | None]) -> int:
    stages = (each.progress.stage if each and each.progress else None for each in reports)
    return bisect(list(accumulate(count_bytes(stage or "") for stage in stages)), _STAGE_BYTES)
