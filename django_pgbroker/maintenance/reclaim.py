"""Tasks that reclaim jobs from dead, stalled or overdue workers."""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from django.dispatch import Signal

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.attempt_results import TIMED_OUT, WORKER_LOST, record_without_exception
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import AttemptResult, ExpiredLease, JobFailure, OverdueJob, ReclaimedJob
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.base import OnDemandTask, TickResult
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.declarations import deaths_before_quarantine
from django_pgbroker.runtime.hold_logging import log_quarantined
from django_pgbroker.runtime.signal_sender import HookCall, SignalCall, send_later
from django_pgbroker.runtime.tracing import report_revoked
from django_pgbroker.signals import job_cancelled, job_dead, job_failed, job_lost, job_retried
from django_pgbroker.store.failures.quarantine import QuarantinedType, count_crashes
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.leases import (
    expire_extended_leases,
    find_limit_holders,
    find_overdue_jobs,
    reclaim_jobs,
    reclaim_overdue_jobs,
)
from django_pgbroker.worker.handlers.debugger import is_debugging_allowed


class RevokedClaim(NamedTuple):
    """A job that was taken from its worker because of an expired lease or a timeout, and its new state."""

    job: ReclaimedJob | OverdueJob
    outcome: Outcome
    next_state: JobState
    reason: str
    delay_seconds: float = 0.0
    #: Whether it counts as a failed attempt.
    is_charged: bool = True


def identify(job: ReclaimedJob | OverdueJob) -> JobIdentity:
    return JobIdentity(job.id, job.job_type, job.queue, job.tenant, job.attempt, job.worker_id, job.correlation_id)


def report_revoked_claim(claim: RevokedClaim) -> list[Callable[[], None]]:
    """Return the callbacks to run after the commit. They send signals, call hooks and log a dead or parked job."""
    reports: list[Callable[[], None]] = [partial(_send_signals_and_hooks, claim)]
    if claim.is_charged or claim.next_state is JobState.DEAD:
        reports.append(partial(report_revoked, identify(claim.job), _describe_result(claim)))
    if claim.next_state is JobState.DEAD:
        message = f"{claim.job.job_type} is now a dead letter: {claim.reason}."
        reports.append(partial(telemetry.error, "job.dead", message, about=identify(claim.job)))
    elif claim.next_state is JobState.PARKED:
        reports.append(partial(log_quarantined, claim.reason, about=identify(claim.job)))
    return reports


def _describe_result(claim: RevokedClaim) -> AttemptResult:
    error = record_without_exception(
        WORKER_LOST if claim.outcome is Outcome.LOST else TIMED_OUT, claim.job.job_type, claim.reason
    )
    return AttemptResult(claim.job.id, 0, claim.outcome, claim.next_state, error=error, reason=claim.reason)


def _send_signals_and_hooks(claim: RevokedClaim) -> None:
    job_type = registry.find(claim.job.job_type)
    send_later([*_choose_signals(claim, job_type), *_choose_hooks(claim, job_type)])


def _choose_signals(claim: RevokedClaim, job_type: JobType | None) -> list[SignalCall]:
    common = {
        "job_id": claim.job.id,
        "job_type": claim.job.job_type,
        "queue": claim.job.queue,
        "tenant": claim.job.tenant,
        "attempt": claim.job.attempt,
    }
    finished = {**common, "outcome": claim.outcome, "reason": claim.reason, "error": None, "run_seconds": None}
    signals: list[tuple[Signal, dict[str, object]]] = []
    if claim.outcome is Outcome.LOST:
        signals.append((job_lost, {**common, "next_state": claim.next_state, "worker_id": claim.job.worker_id}))
    else:
        signals.append((job_failed, finished))
    if claim.next_state is JobState.DEAD:
        signals.append((job_dead, finished))
    elif claim.next_state is JobState.CANCELLED:
        signals.append((job_cancelled, {**finished, "by_handler": False}))
    elif claim.next_state is not JobState.PARKED and claim.outcome is not Outcome.LOST:
        signals.append((job_retried, {**finished, "delay_seconds": claim.delay_seconds}))
    return [SignalCall(signal, job_type, kwargs) for signal, kwargs in signals if signal.receivers]


def _choose_hooks(claim: RevokedClaim, job_type: JobType | None) -> list[HookCall]:
    if job_type is None:
        return []
    on_failure = None if claim.outcome is Outcome.LOST else job_type.on_failure
    on_dead = job_type.on_dead if claim.next_state is JobState.DEAD else None
    hooks = (("on_failure", on_failure), ("on_dead", on_dead))
    return [
        HookCall(option, hook, _describe_failure(claim), identify(claim.job))
        for option, hook in hooks
        if hook is not None
    ]


def _describe_failure(claim: RevokedClaim) -> JobFailure:
    return JobFailure(
        job_id=claim.job.id,
        job_type=claim.job.job_type,
        queue=claim.job.queue,
        tenant=claim.job.tenant,
        attempt=claim.job.attempt,
        outcome=claim.outcome,
        next_state=claim.next_state,
        reason=claim.reason,
        error=None,
        delay_seconds=claim.delay_seconds,
        run_seconds=None,
        arguments=None,
    )


class Reclaimer(OnDemandTask):
    """Requeue running jobs whose lease has expired, or make them dead letters if their attempts are exhausted."""

    name = "reclaimer"
    scans_jobs = True

    def __init__(self) -> None:
        self.interval_seconds = get_settings().reclaim_interval_seconds

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Reclaim up to ``batch`` jobs, and quarantine the jobs and job types that repeatedly crash workers."""
        if not self.grace.seconds_left:
            expire_extended_leases(gateway, get_settings().lease_seconds)
        self._has_skipped_jobs = False
        reclaimed = reclaim_jobs(
            gateway, batch, deaths_before_quarantine, grace_seconds=self.grace.seconds, review=self._review
        )
        quarantined = self._count_crashes(gateway, reclaimed)
        return TickResult(
            len(reclaimed),
            has_more=len(reclaimed) >= batch,
            woken_queues=frozenset(job.queue for job in reclaimed if job.next_state is JobState.PENDING),
            breakers_changed=bool(quarantined),
            waits_for_grace=self._has_skipped_jobs,
            reports=(
                *(report for job in reclaimed for report in _report_expired(job)),
                *(_report_quarantine(each) for each in quarantined),
            ),
        )

    def _review(self, job: ExpiredLease) -> ExpiredLease | None:
        if self.grace.seconds_left and not job.is_worker_gone:
            self._has_skipped_jobs = True
            return None
        return job._replace(is_lost_in_outage=self.grace.was_outage(job.expired_seconds_ago))

    def _count_crashes(self, gateway: Gateway, reclaimed: list[ReclaimedJob]) -> tuple[QuarantinedType, ...]:
        """Count one crash per job type and tick, so that losing a host with many workers doesn't cause a quarantine.

        A job type whose row is locked isn't counted, so that an operator's open transaction can't block reclaiming.
        """
        settings = get_settings()
        charged = {job.job_type: registry.find(job.job_type) for job in reclaimed if job.is_charged}
        crashed = {name for name, job_type in charged.items() if job_type is None or job_type.can_be_quarantined}
        if not crashed or settings.quarantine_type_after_deaths is None:
            return ()
        max_crashes, window = settings.quarantine_type_after_deaths, settings.quarantine_window_seconds
        return count_crashes(gateway, crashed, max_crashes, window).quarantined


def _report_expired(job: ReclaimedJob) -> list[Callable[[], None]]:
    log_expiry = partial(
        telemetry.warning,
        "lease.expired",
        "Reclaimed a job whose lease expired.",
        about=identify(job),
        next_state=job.next_state.label,
    )
    return [log_expiry, *report_revoked_claim(_describe_expired(job))]


def _describe_expired(job: ReclaimedJob) -> RevokedClaim:
    return RevokedClaim(job, Outcome.LOST, job.next_state, job.dead_reason or "worker lost", is_charged=job.is_charged)


def _report_quarantine(quarantined: QuarantinedType) -> partial[None]:
    return partial(
        telemetry.error,
        "job_type.quarantined",
        (
            f"Quarantined the job type after {counted(quarantined.deaths, 'worker crash', 'worker crashes')}. Run "
            f"`manage.py pgbroker_types release {quarantined.name}` to resume it."
        ),
        job_type=quarantined.name,
    )


class OverdueJobMonitor(OnDemandTask):
    """Handle jobs whose worker keeps renewing the lease long after the timeout.

    They are reclaimed if ``TAKE_BACK_OVERDUE`` is set, unless that would free a concurrency limit or a sequence for a
    second handler. The other claims are logged once. With ``DEBUG`` on all are left alone, because they may be paused
    in a debugger.
    """

    name = "overdue"
    interval_seconds = 15.0

    def __init__(self) -> None:
        settings = get_settings()
        self._should_reclaim = settings.take_back_overdue
        self._margin_seconds = settings.overdue_margin_seconds
        self._logged_tokens: set[int] = set()

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        overdue = [] if is_debugging_allowed() else find_overdue_jobs(gateway, batch, self._margin_seconds)
        if not overdue:
            self._logged_tokens.clear()
            return TickResult(0)
        if self.grace.seconds_left:
            return TickResult(0, waits_for_grace=True)
        ids = {job.id for job in overdue}
        kept_ids = find_limit_holders(gateway, ids) if self._should_reclaim else ids
        others = [job for job in overdue if job.id not in kept_ids]
        results = reclaim_overdue_jobs(gateway, others) if others else {}
        reclaimed = [job for job in overdue if job.id in results]
        kept = [job for job in overdue if job.id in kept_ids]
        new = [job for job in kept if job.lease_token not in self._logged_tokens]
        self._logged_tokens = {job.lease_token for job in kept}
        reports = [_report_overdue(job, is_reclaimed=job.id in results) for job in (*reclaimed, *new)]
        callbacks = [
            callback for job in reclaimed for callback in report_revoked_claim(_describe_overdue(job, results[job.id]))
        ]
        return TickResult(len(results), has_more=len(results) >= batch, reports=(*reports, *callbacks))


def _report_overdue(job: OverdueJob, *, is_reclaimed: bool) -> partial[None]:
    message = "Its worker did not stop it, so it was reclaimed." if is_reclaimed else "Its worker has not stopped it."
    return partial(
        telemetry.error,
        "job.overdue",
        f"The job is {job.seconds_over:.0f}s past its timeout. {message}",
        about=identify(job),
        reclaimed=is_reclaimed,
    )


def _describe_overdue(job: OverdueJob, result: AttemptResult) -> RevokedClaim:
    return RevokedClaim(job, result.outcome, result.next_state, result.reason or "", result.delay_seconds)
