"""Apply an action to all jobs that match a filter, with one transaction per batch."""

import time
from collections.abc import Callable
from dataclasses import dataclass, replace

from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import LIVE_STATES
from django_pgbroker.operations.actions.job_batch import BATCH, JobChange
from django_pgbroker.store.job_locks import Cutoff, LockedJob, find_window, lock_matching_jobs

#: The number of rows that one step scans, whether or not they match.
_WINDOW = 20_000


@dataclass(frozen=True)
class Throttle:
    """Limits a bulk action to ``per_second`` jobs per second, if that is set."""

    per_second: float | None = None
    wait: Callable[[float], None] = time.sleep

    @property
    def batch(self) -> int:
        """The number of jobs to change in one transaction."""
        return BATCH if self.per_second is None else max(1, min(BATCH, int(self.per_second)))

    def wait_after(self, changed: int, began_at: float) -> None:
        """Sleep for the rest of the time allotted to ``changed`` jobs. ``began_at`` is from ``time.monotonic()``."""
        if self.per_second is not None:
            self.wait(max(0.0, began_at + changed / self.per_second - time.monotonic()))


@dataclass
class BulkChange:
    """An action on all jobs that match a filter.

    Attributes:
        job_filter: Its states are either all live or all finished.
        cutoff: The time of the request. Later jobs are skipped, so that no job is changed twice.
        on_step: Receives the report so far between transactions. It can raise an exception to stop.
    """

    change: JobChange
    job_filter: JobFilter
    cutoff: Cutoff
    throttle: Throttle = Throttle()
    on_step: Callable[[ActionReport], None] = lambda _report: None

    def run(self, after: int = 0) -> ActionReport:
        """Change the jobs with IDs above ``after``. After an error, earlier batches stay committed."""
        report = ActionReport(self.change.action.name)
        job_filter, until = self._apply_cutoff()
        while (
            window_end := find_window(
                self.change.gateway, job_filter, self.change.source_states, after=after, until=until, rows=_WINDOW
            )
        ) is not None:
            while after < window_end:
                self.on_step(report)
                began_at = time.monotonic()
                batch = _Batch(self, job_filter, after, window_end)
                batch_report = self.change.change_locked(batch.lock, last_id=batch.get_last_id)
                report += batch_report
                after = batch.last_id
                self.throttle.wait_after(batch_report.changed, began_at)
        return report

    def _apply_cutoff(self) -> tuple[JobFilter, int | None]:
        if self.change.source_states <= LIVE_STATES:
            return self.job_filter, self.cutoff.job_id
        before = self.job_filter.finished_before
        return replace(self.job_filter, finished_before=min(before, self.cutoff.at) if before else self.cutoff.at), None


@dataclass
class _Batch:
    """The next batch of jobs in a window of IDs."""

    bulk: BulkChange
    job_filter: JobFilter
    after: int
    window_end: int
    last_id: int = 0

    def lock(self) -> list[LockedJob]:
        locked = lock_matching_jobs(
            self.bulk.change.gateway,
            self.job_filter,
            self.bulk.change.source_states,
            after=self.after,
            until=self.window_end,
            batch=self.bulk.throttle.batch,
        )
        self.last_id = locked[-1].id if len(locked) == self.bulk.throttle.batch else self.window_end
        return locked

    def get_last_id(self) -> int:
        return self.last_id
