"""Find jobs that are still running long after their timeout."""

from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.records import AttemptResult, OverdueJob
from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.maintenance.taken_back import TakenBack, identify, report_taken_back
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.overdue import find_overdue_jobs, take_back_overdue_jobs

#: The time, beyond the stop grace period, that a worker needs to notice a timeout and record the result.
_MARGIN_SECONDS = 30.0


class Overdue(OnDemandTask):
    """Handle jobs whose worker keeps renewing the lease long after the timeout.

    They are reclaimed if ``TAKE_BACK_OVERDUE`` is set. Otherwise, each claim is logged once.
    """

    name = "overdue"
    interval_seconds = 15.0

    def __init__(self) -> None:
        settings = get_settings()
        self._takes_back = settings.take_back_overdue
        self._margin = settings.stop_grace_seconds + max(_MARGIN_SECONDS, 2 * settings.heartbeat_seconds)
        self._told: set[int] = set()

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        overdue = find_overdue_jobs(gateway, batch, self._margin)
        if not overdue:
            self._told.clear()
            return TickResult(0)
        if self.grace.seconds_left:
            return TickResult(0, waits_for_grace=True)
        if self._takes_back:
            taken = take_back_overdue_jobs(gateway, overdue)
            told = [job for job in overdue if job.id in taken]
            reports = [_report(job, "Its worker did not stop it, so it was reclaimed.") for job in told]
            ends = [end for job in told for end in report_taken_back(_as_taken_back(job, taken[job.id]))]
            return TickResult(len(taken), has_more=len(taken) >= batch, reports=(*reports, *ends))
        fresh = [job for job in overdue if job.lease_token not in self._told]
        self._told = {job.lease_token for job in overdue}
        return TickResult(0, reports=tuple(_report(job, "Its worker has not stopped it.") for job in fresh))


def _report(job: OverdueJob, message: str) -> partial[None]:
    return partial(
        telemetry.error,
        "job.overdue",
        f"The job is {job.seconds_over:.0f}s past its timeout. {message}",
        about=identify(job),
    )


def _as_taken_back(job: OverdueJob, result: AttemptResult) -> TakenBack:
    return TakenBack(
        job.id,
        job.job_type,
        job.queue,
        job.tenant,
        job.attempt,
        job.worker_id,
        job.correlation_id,
        result.outcome,
        result.next_state,
        result.reason or "",
        result.delay_seconds,
    )
