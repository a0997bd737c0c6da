"""Requeue the jobs of dead and stalled workers."""

from collections.abc import Callable
from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.plurals import counted
from django_pgbroker.domain.records import ExpiredLease, ReclaimedJob
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.maintenance.taken_back import TakenBack, identify, report_taken_back
from django_pgbroker.runtime.quarantine_rule import deaths_before_quarantine
from django_pgbroker.store.extended_leases import expire_extended_leases
from django_pgbroker.store.failures.quarantine import DeadlyType, count_deaths
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.reclaim import reclaim_jobs


class Reclaimer(OnDemandTask):
    """Requeue running jobs whose lease has expired, or make them dead letters if their attempts are exhausted."""

    name = "reclaimer"

    def __init__(self) -> None:
        self.interval_seconds = get_settings().reclaim_interval_seconds

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Reclaim up to ``batch`` jobs, and quarantine the jobs and job types that repeatedly crash workers."""
        if not self.grace.seconds_left:
            expire_extended_leases(gateway, get_settings().lease_seconds)
        self._has_left_jobs = False
        reclaimed = reclaim_jobs(
            gateway, batch, deaths_before_quarantine, grace_seconds=self.grace.seconds, review=self._review
        )
        deadly = self._count_deaths(gateway, reclaimed)
        return TickResult(
            len(reclaimed),
            has_more=len(reclaimed) >= batch,
            woken_queues=frozenset(job.queue for job in reclaimed if job.next_state is JobState.PENDING),
            breakers_changed=bool(deadly),
            waits_for_grace=self._has_left_jobs,
            reports=(
                *(report for job in reclaimed for report in _report(job)),
                *(_report_type(each) for each in deadly),
            ),
        )

    def _review(self, job: ExpiredLease) -> ExpiredLease | None:
        if self.grace.seconds_left and not job.is_worker_gone:
            self._has_left_jobs = True
            return None
        return job._replace(is_lost_in_outage=self.grace.was_outage(job.expired_seconds_ago))

    def _count_deaths(self, gateway: Gateway, reclaimed: list[ReclaimedJob]) -> tuple[DeadlyType, ...]:
        """Count one crash per job type and tick, so that losing a host with many workers doesn't cause a quarantine.

        A job type whose row is locked isn't counted, so that an operator's open transaction can't block reclaiming.
        """
        settings = get_settings()
        died = {job.job_type for job in reclaimed if job.is_charged}
        if not died or settings.quarantine_type_after_deaths is None:
            return ()
        most, window = settings.quarantine_type_after_deaths, settings.quarantine_window_seconds
        return count_deaths(gateway, died, most, window).deadly


def _report(job: ReclaimedJob) -> list[Callable[[], None]]:
    lapsed = partial(
        telemetry.warning,
        "lease.expired",
        "Reclaimed a job whose lease expired.",
        about=identify(job),
        next_state=job.next_state.label,
    )
    return [lapsed, *report_taken_back(_as_taken_back(job))]


def _as_taken_back(job: ReclaimedJob) -> TakenBack:
    return TakenBack(
        job.id,
        job.job_type,
        job.queue,
        job.tenant,
        job.attempt,
        job.worker_id,
        job.correlation_id,
        Outcome.LOST,
        job.next_state,
        "worker lost",
    )


def _report_type(deadly: DeadlyType) -> partial[None]:
    return partial(
        telemetry.error,
        "job_type.quarantined",
        (
            f"Quarantined the job type after {counted(deadly.deaths, 'worker crash', 'worker crashes')}. Run "
            f"`manage.py pgbroker_types release {deadly.name}` to resume it."
        ),
        job_type=deadly.name,
    )
