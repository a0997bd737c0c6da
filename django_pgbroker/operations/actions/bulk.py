"""Apply an action to all jobs that match a filter, with one transaction per batch."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import batched

from django_pgbroker.domain.action_report import ActionReport, Refusal, RefusalKind
from django_pgbroker.operations.actions.job_batch import BATCH, JobChange
from django_pgbroker.operations.actions.job_matcher import JobMatcher
from django_pgbroker.store.job_locks import LockedJob, lock_jobs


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
    """An action on all jobs that a matcher finds.

    Attributes:
        on_step: Receives the report so far between transactions. It can raise an exception to stop.
    """

    change: JobChange
    matcher: JobMatcher
    throttle: Throttle = Throttle()
    on_step: Callable[[ActionReport], None] = lambda _report: None

    def run(self, after: int = 0) -> ActionReport:
        """Change the jobs with IDs above ``after``. After an error, earlier batches stay committed."""
        report = ActionReport(self.change.action.name)
        for window in self.matcher.find_oldest(after):
            self.on_step(report)
            for ids in batched(window, self.throttle.batch):
                began_at = time.monotonic()
                batch_report = self._change(ids)
                report += batch_report
                self.throttle.wait_after(batch_report.changed, began_at)
                self.on_step(report)
        return report

    def _change(self, ids: Sequence[int]) -> ActionReport:
        others: dict[int, LockedJob | None] = {}

        def lock() -> list[LockedJob]:
            locked = {job.id: job for job in lock_jobs(self.change.gateway, ids)}
            matching = self.matcher.check(list(locked))
            others.clear()
            others.update({each: locked.get(each) for each in ids if each not in matching})
            return [job for job in locked.values() if job.id in matching]

        report = self.change.change_locked(lock, last_id=lambda: ids[-1])
        # The report accounts for the jobs that a confirmation has counted.
        unchecked = self.matcher.preview.unchecked
        refusals = tuple(self._refuse(job_id, job) for job_id, job in others.items() if job_id > unchecked)
        return report + ActionReport(report.action, refused=len(refusals), refusals=refusals)

    def _refuse(self, job_id: int, job: LockedJob | None) -> Refusal:
        if job is None:
            return Refusal(job_id, RefusalKind.NOT_FOUND, "no longer exists")
        if job.state in self.change.source_states:
            return Refusal(job_id, RefusalKind.UNCHANGED, "changed since the confirmation")
        kind = RefusalKind.FINISHED if job.state.is_finished else RefusalKind.WRONG_STATE
        return Refusal(job_id, kind, f"now {job.state.label}")
