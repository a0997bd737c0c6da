"""Report the start and the outcome of a job through signals, hooks and the log."""

import json
from collections.abc import Callable, Collection, Iterable
from contextlib import nullcontext, suppress
from functools import partial
from typing import Any

from django.dispatch import Signal

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import is_readable
from django_pgbroker.domain.directives import Directive, Discard, Retry
from django_pgbroker.domain.failures.handler_frames import starting_at_handler
from django_pgbroker.domain.failures.tracebacks import quote_error
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import AttemptResult, ClaimedJob, JobFailure
from django_pgbroker.domain.sensitive import redact_stored
from django_pgbroker.domain.states import JobState, Outcome, OutcomeCause
from django_pgbroker.domain.stops import JobStopped
from django_pgbroker.registry import Hook, JobType
from django_pgbroker.runtime.hidden_arguments import find_secrets
from django_pgbroker.runtime.hold_logging import log_quarantined
from django_pgbroker.runtime.signal_sender import HookCall, SignalCall, has_room_for, send_later
from django_pgbroker.signals import (
    job_cancelled,
    job_dead,
    job_failed,
    job_lost,
    job_retried,
    job_started,
    job_succeeded,
)
from django_pgbroker.worker.handlers.arguments import load_watched, reload_watched
from django_pgbroker.worker.handlers.context import JobContext
from django_pgbroker.worker.handlers.job_log import job_log
from django_pgbroker.worker.handlers.link import Directory

_SIGNALS_BY_STATE = {
    JobState.COMPLETED: job_succeeded,
    JobState.CANCELLED: job_cancelled,
    JobState.DEAD: job_dead,
    JobState.SCHEDULED: job_retried,
    JobState.PENDING: job_retried,
}

_FAILED = (Outcome.FAILED, Outcome.TIMED_OUT)

_OUTCOME_SIGNALS = (job_succeeded, job_cancelled, job_dead, job_failed, job_lost, job_retried)

_PHRASES = {
    Outcome.TIMED_OUT: "timed out",
    Outcome.SNOOZED: "was snoozed",
    Outcome.CANCELLED: "was cancelled",
    Outcome.LOST: "was lost",
    Outcome.INTERRUPTED: "was interrupted",
}


def send_started(job_type: JobType, get_context: Callable[[], JobContext]) -> None:
    if job_log.is_enabled:
        job_log.started(get_context())
    if job_started.receivers:
        job_started.send_robust(job_type, **_describe_running(get_context()))


async def asend_started(job_type: JobType, get_context: Callable[[], JobContext]) -> None:
    if job_log.is_enabled:
        job_log.started(get_context())
    if job_started.receivers:
        await job_started.asend_robust(job_type, **_describe_running(get_context()))


def _describe_running(ctx: JobContext) -> dict[str, Any]:
    return {
        "job_id": ctx.id,
        "job_type": ctx.job_type,
        "queue": ctx.queue,
        "tenant": ctx.tenant,
        "attempt": ctx.attempt,
    }


def has_outcome_callbacks(job_types: Iterable[JobType]) -> bool:
    """Return whether any receivers or hooks would run in the signal thread."""
    has_hooks = any(each.on_failure or each.on_dead or each.on_lost for each in job_types)
    return has_hooks or any(signal.receivers for signal in _OUTCOME_SIGNALS)


def send_outcome_signals(
    finished: Iterable[tuple[AttemptResult, ClaimedJob]],
    directory: Directory,
    *,
    refused: Collection[int] = (),
    cancelled: Collection[int] = (),
) -> None:
    """Queue the signals and hooks for committed outcomes.

    ``refused`` are the IDs of jobs whose lease was lost. A job in ``cancelled`` is reported as cancelled,
    whatever its outcome.
    """
    has_receivers = any(signal.receivers for signal in _OUTCOME_SIGNALS)
    calls: list[SignalCall | HookCall] = []
    for result, claim in finished:
        if result.job_id in refused:
            calls += _choose_lost_hook(result, claim, directory)
            continue
        if result.outcome is Outcome.COMPLETED and not (has_receivers or job_log.is_enabled):
            continue
        is_cancelled = claim.id in cancelled
        if job_log.is_enabled and result.outcome is Outcome.COMPLETED:
            job_log.returned(result, claim, directory, is_cancelled=is_cancelled)
        if has_receivers:
            calls += _choose_signals(result, claim, directory, is_cancelled=is_cancelled)
        if not is_cancelled:
            calls += _choose_hooks(result, claim, directory)
    send_later(calls)


def call_lost_hooks(lost: Iterable[tuple[AttemptResult, ClaimedJob]], directory: Directory) -> None:
    """Queue ``on_lost`` hooks for outcomes that were dropped before a poll cycle because the lease was lost."""
    send_later([call for result, claim in lost for call in _choose_lost_hook(result, claim, directory)])


def _choose_lost_hook(result: AttemptResult, claim: ClaimedJob, directory: Directory) -> list[HookCall]:
    hook = directory.job_types[claim.job_type_id].on_lost
    if hook is None or result.outcome is Outcome.RELEASED:
        return []
    return [_make_hook_call("on_lost", hook, result, claim, directory)]


def _choose_hooks(result: AttemptResult, claim: ClaimedJob, directory: Directory) -> list[HookCall]:
    job_type = directory.job_types[claim.job_type_id]
    on_failure = job_type.on_failure if result.outcome in _FAILED else None
    on_dead = job_type.on_dead if result.next_state is JobState.DEAD else None
    if on_failure is None and on_dead is None:
        return []
    hooks = (("on_failure", on_failure), ("on_dead", on_dead))
    return [_make_hook_call(option, hook, result, claim, directory) for option, hook in hooks if hook is not None]


def _make_hook_call(
    option: str, hook: Hook, result: AttemptResult, claim: ClaimedJob, directory: Directory
) -> HookCall:
    job_type, load = directory.job_types[claim.job_type_id], None
    if not has_room_for(len(claim.arguments or "")):
        load = partial(reload_watched, job_type, claim.id, claim.tenant_name, directory.database)
        claim = claim._replace(arguments=None)
    elif claim.arguments is not None:
        load = partial(load_watched, job_type, claim.arguments, claim.version, claim.tenant_name)
    failure = _describe_failure(result, claim, directory)
    secrets = find_secrets(claim.arguments, job_type.sensitive)
    return HookCall(option, hook, failure, directory.identify(claim), load, secrets, len(claim.arguments or ""))


def _describe_failure(result: AttemptResult, claim: ClaimedJob, directory: Directory) -> JobFailure:
    job_type = directory.job_types[claim.job_type_id]
    return JobFailure(
        job_id=claim.id,
        job_type=job_type.name,
        queue=directory.queues[claim.queue_id],
        tenant=claim.tenant_name,
        attempt=claim.attempt,
        outcome=result.outcome,
        next_state=result.next_state,
        reason=result.reason,
        error=result.error,
        delay_seconds=result.delay_seconds,
        run_seconds=result.run_microseconds / 1_000_000,
        arguments=None if claim.arguments is None else redact_stored(json.loads(claim.arguments), job_type.sensitive),
    )


def _choose_signals(
    result: AttemptResult, claim: ClaimedJob, directory: Directory, *, is_cancelled: bool
) -> list[SignalCall]:
    signals: list[Signal] = []
    if result.outcome in _FAILED and not is_cancelled:
        signals.append(job_failed)
    if result.outcome is Outcome.LOST:
        signals.append(job_lost)
    if is_cancelled:
        signals.append(job_cancelled)
    elif (
        result.outcome in _FAILED or result.next_state >= JobState.COMPLETED
    ) and result.next_state in _SIGNALS_BY_STATE:
        signals.append(_SIGNALS_BY_STATE[result.next_state])
    signals = [signal for signal in signals if signal.receivers]
    if not signals:
        return []
    job_type = directory.job_types[claim.job_type_id]
    arguments = {
        "job_id": claim.id,
        "job_type": job_type.name,
        "queue": directory.queues[claim.queue_id],
        "tenant": claim.tenant_name,
        "attempt": claim.attempt,
        "outcome": result.outcome,
        "reason": result.reason,
        "error": result.error,
        "run_seconds": result.run_microseconds / 1_000_000,
    }
    more: dict[Signal, dict[str, Any]] = {
        job_retried: {"delay_seconds": result.delay_seconds},
        job_cancelled: {"by_handler": result.cause is OutcomeCause.CANCELLED_BY_HANDLER},
        job_lost: {"next_state": result.next_state, "worker_id": None},
    }
    return [SignalCall(signal, job_type, arguments | more.get(signal, {})) for signal in signals]


def log_outcome(
    about: JobIdentity,
    claim: ClaimedJob,
    result: AttemptResult,
    error: BaseException | None = None,
    *,
    is_muted: bool = False,
    is_new: bool = False,
) -> None:
    """Log an outcome other than success. Never raises, even if a logging handler does.

    Only a dead letter is logged as an error, or as info if its error is muted. It has a traceback, and so does an error
    that ``is_new`` to this worker. The tracebacks of other attempts are in the job's history.
    """
    is_wanted = result.next_state is JobState.DEAD or (is_new and not is_muted)
    for shows_traceback in (is_wanted and is_readable(result.error), False):
        with (
            suppress(BaseException),
            starting_at_handler(error) if shows_traceback and error is not None else nullcontext(),
        ):
            _log(about, claim, result, error, is_muted=is_muted, shows_traceback=shows_traceback)
            return


def _log(
    about: JobIdentity,
    claim: ClaimedJob,
    result: AttemptResult,
    error: BaseException | None,
    *,
    is_muted: bool,
    shows_traceback: bool,
) -> None:
    # Not isinstance(): an exception can override __class__.
    kind = type(error)
    fields = _list_fields(result)
    is_deliberate = issubclass(kind, Directive | JobStopped)
    has_failed = error is not None and (not is_deliberate or issubclass(kind, Retry | Discard))
    quoted = ""
    if error is not None and not is_deliberate:
        quoted = quote_error(error, result.error.message if result.error else "")
    elif error is not None and has_failed and error.__cause__ is not None:
        quoted = quote_error(error.__cause__)
    detail = f"{quoted.rstrip('.')} ({result.reason})" if quoted and result.reason else quoted or result.reason or ""
    message = _format_message(about.job_type, claim, result, detail)
    shown = error if shows_traceback else None
    if result.next_state is JobState.DEAD:
        log = telemetry.info if is_muted else telemetry.error
        log("job.dead", message, exc_info=shown if has_failed else None, about=about, **fields)
    elif result.next_state is JobState.PARKED:
        log_quarantined(detail, about=about, **fields)
    elif result.outcome is Outcome.TIMED_OUT:
        telemetry.warning("job.timed_out", message, exc_info=shown, about=about, **fields)
    elif is_deliberate or error is None or result.outcome is Outcome.CANCELLED:
        telemetry.info(f"job.{result.outcome.label}", message, about=about, **fields)
    else:
        telemetry.warning("job.failed", message, exc_info=shown, about=about, **fields)


def _format_message(job_type: str | None, claim: ClaimedJob, result: AttemptResult, cause: str) -> str:
    phrase = _PHRASES.get(result.outcome, result.outcome.label)
    text = f"{job_type} {phrase} (attempt {claim.attempt} of {claim.max_attempts})"
    text += f": {cause.rstrip('.')}." if cause else "."
    if result.next_state is JobState.DEAD:
        return f"{text} The job is now a dead letter."
    if result.next_state is JobState.CANCELLED:
        return text
    return f"{text} Retrying in {result.delay_seconds:.1f}s."


def _list_fields(result: AttemptResult) -> dict[str, Any]:
    fields: dict[str, Any] = {"token": result.lease_token}
    if result.error is not None:
        fields["fingerprint"] = f"{result.error.fingerprint:016x}"
    return fields
