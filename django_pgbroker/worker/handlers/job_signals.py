"""Which signals and hooks tell what became of claims. Used by workers after their turns."""

import json
from collections.abc import Collection, Iterable
from typing import Any

from django.dispatch import Signal

from django_pgbroker.domain.failures.job_failure import JobFailure
from django_pgbroker.domain.records import ClaimedJob, Verdict
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.runtime.signal_sender import HookCall, Sending, send_later
from django_pgbroker.signals import (
    job_cancelled,
    job_dead,
    job_failed,
    job_lost,
    job_retried,
    job_succeeded,
)
from django_pgbroker.worker.handlers.executor import Directory
from django_pgbroker.worker.handlers.stops import Stops

_ENDINGS = {
    JobState.COMPLETED: job_succeeded,
    JobState.CANCELLED: job_cancelled,
    JobState.DEAD: job_dead,
    JobState.SCHEDULED: job_retried,
    JobState.PENDING: job_retried,
}

_FAILED = (Outcome.FAILED, Outcome.TIMED_OUT)

_OF_TURNS = (job_succeeded, job_cancelled, job_dead, job_failed, job_lost, job_retried)


def tell_ended(
    ended: Iterable[tuple[Verdict, ClaimedJob]],
    directory: Directory,
    *,
    refused: Collection[int] = (),
    stops: Stops,
) -> None:
    """Have signals sent and hooks called for claims whose verdicts are committed; without any this costs nothing.

    Args:
        ended: verdicts and their claims.
        directory: what the ids in the claims stand for.
        refused: ids of jobs whose verdict changed nothing, for the claim was lost.
        stops: of the claims; one that was to be cancelled has ended as such, whatever its verdict says.
    """
    has_receivers = any(signal.receivers for signal in _OF_TURNS)
    tidings: list[Sending | HookCall] = []
    for verdict, claim in ended:
        if verdict.job_id in refused:
            tidings += _choose_lost_hook(verdict, claim, directory)
            continue
        if verdict.outcome is Outcome.COMPLETED and not has_receivers:
            continue
        is_cancelled = _is_cancelled(stops.find(claim.lease_token))
        if has_receivers:
            tidings += _choose(verdict, claim, directory, is_cancelled=is_cancelled)
        if not is_cancelled:
            tidings += _choose_hooks(verdict, claim, directory)
    send_later(tidings)


def tell_refused(lost: Iterable[tuple[Verdict, ClaimedJob]], directory: Directory) -> None:
    """Have ``on_lost`` called for claims whose verdicts never reached a turn, for the lease was known to be lost.

    Args:
        lost: verdicts that were dropped, and their claims.
        directory: what the ids in the claims stand for.
    """
    send_later([call for verdict, claim in lost for call in _choose_lost_hook(verdict, claim, directory)])


def _choose_lost_hook(verdict: Verdict, claim: ClaimedJob, directory: Directory) -> list[HookCall]:
    """``on_lost``, where a handler has begun and there is such a hook."""
    hook = directory.job_types[claim.job_type_id].on_lost
    if hook is None or verdict.outcome is Outcome.RELEASED:
        return []
    return [HookCall("on_lost", hook, _describe(verdict, claim, directory))]


def _choose_hooks(verdict: Verdict, claim: ClaimedJob, directory: Directory) -> list[HookCall]:
    job_type = directory.job_types[claim.job_type_id]
    on_failure = job_type.on_failure if verdict.outcome in _FAILED else None
    on_dead = job_type.on_dead if verdict.next_state is JobState.DEAD else None
    if on_failure is None and on_dead is None:
        return []
    failure = _describe(verdict, claim, directory)
    hooks = (("on_failure", on_failure), ("on_dead", on_dead))
    return [HookCall(option, hook, failure) for option, hook in hooks if hook is not None]


def _describe(verdict: Verdict, claim: ClaimedJob, directory: Directory) -> JobFailure:
    return JobFailure(
        job_id=claim.id,
        job_type=directory.job_types[claim.job_type_id].name,
        queue=directory.queues[claim.queue_id],
        tenant=directory.tenants.get(claim.tenant_id),
        attempt=claim.attempt,
        outcome=verdict.outcome,
        next_state=verdict.next_state,
        reason=verdict.reason,
        error=verdict.error,
        delay_seconds=verdict.delay_seconds,
        run_seconds=verdict.run_microseconds / 1_000_000,
        arguments=None if claim.arguments is None else json.loads(claim.arguments),
    )


def _is_cancelled(stop: Stop | None) -> bool:
    return stop is not None and stop.kind is StopKind.CANCELLED


def _choose(verdict: Verdict, claim: ClaimedJob, directory: Directory, *, is_cancelled: bool) -> list[Sending]:
    signals: list[Signal] = []
    if verdict.outcome in _FAILED and not is_cancelled:
        signals.append(job_failed)
    if verdict.outcome is Outcome.LOST:
        signals.append(job_lost)
    if is_cancelled:
        signals.append(job_cancelled)
    elif (verdict.outcome in _FAILED or verdict.next_state >= JobState.COMPLETED) and verdict.next_state in _ENDINGS:
        signals.append(_ENDINGS[verdict.next_state])
    signals = [signal for signal in signals if signal.receivers]
    if not signals:
        return []
    job_type = directory.job_types[claim.job_type_id]
    told = {
        "job_id": claim.id,
        "job_type": job_type.name,
        "queue": directory.queues[claim.queue_id],
        "tenant": directory.tenants.get(claim.tenant_id),
        "attempt": claim.attempt,
        "outcome": verdict.outcome,
        "reason": verdict.reason,
        "error": verdict.error,
        "run_seconds": verdict.run_microseconds / 1_000_000,
    }
    more: dict[Signal, dict[str, Any]] = {
        job_retried: {"delay_seconds": verdict.delay_seconds},
        job_lost: {"next_state": verdict.next_state, "worker_id": None},
    }
    return [Sending(signal, job_type, told | more.get(signal, {})) for signal in signals]
