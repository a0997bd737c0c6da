"""Log, send signals and call hooks for jobs that maintenance took from their workers."""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from django.dispatch import Signal

from django_pgbroker import telemetry
from django_pgbroker.domain.failures.job_failure import JobFailure
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import OverdueJob, ReclaimedJob
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.signal_sender import HookCall, Sending, send_later
from django_pgbroker.runtime.waiting_log import tell_quarantined
from django_pgbroker.signals import job_dead, job_failed, job_lost, job_retried


class TakenBack(NamedTuple):
    """A job that was taken from its worker because of an expired lease or a timeout, and its new state."""

    id: int
    job_type: str
    queue: str
    tenant: str
    attempt: int
    worker_id: int | None
    correlation_id: str | None
    outcome: Outcome
    next_state: JobState
    reason: str
    delay_seconds: float = 0.0


def identify(job: TakenBack | ReclaimedJob | OverdueJob) -> JobIdentity:
    return JobIdentity(job.id, job.job_type, job.queue, job.tenant, job.attempt, job.worker_id, job.correlation_id)


def report_taken_back(job: TakenBack) -> list[Callable[[], None]]:
    """Return the callbacks to run after the commit. They send signals, call hooks and log a dead or parked job."""
    reports: list[Callable[[], None]] = [partial(_tell, job)]
    if job.next_state is JobState.DEAD:
        message = f"{job.job_type} is now a dead letter: {job.reason}."
        reports.append(partial(telemetry.error, "job.dead", message, about=identify(job)))
    elif job.next_state is JobState.PARKED:
        reports.append(partial(tell_quarantined, job.reason, about=identify(job)))
    return reports


def _tell(job: TakenBack) -> None:
    job_type = registry.find(job.job_type)
    send_later([*_choose_signals(job, job_type), *_choose_hooks(job, job_type)])


def _choose_signals(job: TakenBack, job_type: JobType | None) -> list[Sending]:
    told = {
        "job_id": job.id,
        "job_type": job.job_type,
        "queue": job.queue,
        "tenant": job.tenant,
        "attempt": job.attempt,
    }
    ended = {**told, "outcome": job.outcome, "reason": job.reason, "error": None, "run_seconds": None}
    sendings: list[tuple[Signal, dict[str, object]]] = []
    if job.outcome is Outcome.LOST:
        sendings.append((job_lost, {**told, "next_state": job.next_state, "worker_id": job.worker_id}))
    else:
        sendings.append((job_failed, ended))
    if job.next_state is JobState.DEAD:
        sendings.append((job_dead, ended))
    elif job.next_state is not JobState.PARKED and job.outcome is not Outcome.LOST:
        sendings.append((job_retried, {**ended, "delay_seconds": job.delay_seconds}))
    return [Sending(signal, job_type, kwargs) for signal, kwargs in sendings if signal.receivers]


def _choose_hooks(job: TakenBack, job_type: JobType | None) -> list[HookCall]:
    if job_type is None:
        return []
    on_failure = None if job.outcome is Outcome.LOST else job_type.on_failure
    on_dead = job_type.on_dead if job.next_state is JobState.DEAD else None
    hooks = (("on_failure", on_failure), ("on_dead", on_dead))
    return [HookCall(option, hook, _describe(job), identify(job)) for option, hook in hooks if hook is not None]


def _describe(job: TakenBack) -> JobFailure:
    return JobFailure(
        job_id=job.id,
        job_type=job.job_type,
        queue=job.queue,
        tenant=job.tenant,
        attempt=job.attempt,
        outcome=job.outcome,
        next_state=job.next_state,
        reason=job.reason,
        error=None,
        delay_seconds=job.delay_seconds,
        run_seconds=None,
        arguments=None,
    )
