"""Decide the result of an attempt: the outcome and error to record, and the job's next state."""

import random
from collections.abc import Callable, Collection, Sequence

from django_pgbroker.domain.directives import Cancel, Directive, Discard, Retry, RetryOfCause, Snooze, as_delay_seconds
from django_pgbroker.domain.errors import PgbrokerError, ResultNotStored
from django_pgbroker.domain.failures.backoff import RetryPolicy
from django_pgbroker.domain.failures.classification import ErrorRules, explain_no_retry, name_class
from django_pgbroker.domain.failures.exception_groups import choose_error
from django_pgbroker.domain.failures.fingerprint import fingerprint_error, fingerprint_without_exception
from django_pgbroker.domain.failures.handler_frames import starting_at_handler
from django_pgbroker.domain.failures.retry_after import apply_retry_after, find_pause
from django_pgbroker.domain.failures.retry_by_error import wait_after
from django_pgbroker.domain.failures.tracebacks import TRACEBACK_LIMIT, format_traceback
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.records import AttemptResult, ClaimedJob, ErrorRecord, ExpiredLease, OverdueJob
from django_pgbroker.domain.states import FAILURES, JobState, Outcome, OutcomeCause
from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.domain.text import bounded_str
from django_pgbroker.domain.typed.annotations import KnownClasses
from django_pgbroker.domain.typed.serialization import encode_result

MESSAGE_LIMIT = 2_000
REASON_LIMIT = 500

#: Replaces a traceback that can't be formatted.
_NO_TRACEBACK = "<the traceback of this error raised"

#: The reason for a lost job that was only prefetched. It doesn't count as an attempt.
LOST_BEFORE_START = "worker lost before the job started"

#: The reason for a job that completed although its worker died before acknowledging it.
LOST_AFTER_SUCCESS = "result not stored: worker lost after the job succeeded"

#: The reasons for a lost job that doesn't count as an attempt, because something else may have caused the loss.
LOST_WITH_OTHERS = "worker lost while it held several jobs"
LOST_IN_OUTAGE = "worker lost during a database outage"

#: The error classes for failures without an exception: a worker or child process died, or the job timed out.
WORKER_LOST = "django_pgbroker.WorkerLost"
TIMED_OUT = "django_pgbroker.TimedOut"

_RETRY_STATES = (JobState.SCHEDULED, JobState.PENDING)


class HandedOver(str):
    """The return value of a handler whose outcome has the cause ``HANDED_OVER``."""

    __slots__ = ()


def decide_after_return(
    claim: ClaimedJob, value: object, run_microseconds: int, limit: int, classes: KnownClasses | None = None
) -> AttemptResult:
    """Return the result for a handler that returned ``value``.

    If the value can't be stored, the job still completes, and its reason explains why the value is missing.

    Args:
        limit: The maximum size of the value in bytes of JSON.
        classes: The classes that the value may contain.
    """
    result = reason = None
    if value is not None:
        if type(value) is HandedOver:
            return decide_after_return(claim, str(value), run_microseconds, limit)._replace(
                cause=OutcomeCause.HANDED_OVER
            )
        try:
            result = encode_result(value, limit, classes)
        except PgbrokerError as error:
            reason = sanitise_text(f"result not stored: {error}", REASON_LIMIT)
    return AttemptResult(
        claim.id, claim.lease_token, Outcome.COMPLETED, JobState.COMPLETED, 0.0, run_microseconds, result, None, reason
    )


def decide_after_error(
    claim: ClaimedJob,
    raised: BaseException,
    run_microseconds: int,
    retry_policy: RetryPolicy,
    draw: Callable[[], float] = random.random,
    *,
    rules: Sequence[ErrorRules] = (),
    max_snoozes: int | None = None,
) -> AttemptResult:
    """Return the result for a handler that raised. A ``Directive`` is followed, and any other exception is a failure.

    Args:
        raised: For an exception group, the error from ``choose_error()`` counts as if it had been raised alone.
        draw: Returns a random number from 0 to 1, for jitter.
        rules: The rules for which errors are retried, in order of precedence.
        max_snoozes: A job that snoozes more often than this becomes a dead letter.
    """
    base = AttemptResult(claim.id, claim.lease_token, Outcome.FAILED, JobState.DEAD, run_microseconds=run_microseconds)
    base = base._replace(pause_seconds=find_pause(raised))
    error = choose_error(raised, rules, retry_policy)
    reason = _reason_of(error) if isinstance(error, Directive) else ""
    match error:
        case Snooze():
            snoozed = base._replace(outcome=Outcome.SNOOZED, reason=reason or None)
            return _snooze(snoozed, claim.snoozes + 1, as_delay_seconds(error.seconds), max_snoozes)
        case Cancel():
            cancelled = base._replace(outcome=Outcome.CANCELLED, next_state=JobState.CANCELLED, reason=reason or None)
            return cancelled._replace(cause=OutcomeCause.CANCELLED_BY_HANDLER)
    recorded = (
        record_error(_error_for_policy(error)) if isinstance(error, RetryOfCause) else record_error(error, raised)
    )
    failed = base._replace(error=recorded)
    if isinstance(error, Discard):
        return failed._replace(reason=reason or "discarded by the handler")
    if isinstance(error, ResultNotStored):
        return failed._replace(reason="not retried: it needs a value that is unavailable")
    if not isinstance(error, Directive) and (no_retry_reason := explain_no_retry(error, rules)):
        return failed._replace(reason=sanitise_text(no_retry_reason, REASON_LIMIT))
    if claim.attempt >= claim.max_attempts:
        return failed._replace(reason=reason or "attempts exhausted")
    if isinstance(error, Retry) and error.after is not None:
        return _with_delay(failed._replace(reason=reason or None), as_delay_seconds(error.after))
    cause = choose_error(_error_for_policy(error), (), retry_policy)
    wait = wait_after(retry_policy, claim.attempt, draw, cause)
    seconds = apply_retry_after(wait.seconds, error, draw)
    return _with_delay(failed._replace(reason=_join_reasons(reason, wait.fault)), seconds)


def _snooze(result: AttemptResult, times: int, seconds: float, limit: int | None) -> AttemptResult:
    if limit is None or times <= limit:
        return _with_delay(result, seconds)
    return result._replace(reason=_join_reasons(f"snoozed {counted(times, 'time')} (limit: {limit:,})", result.reason))


def _error_for_policy(error: BaseException) -> BaseException:
    """Return the exception to pass to the retry policy. For ``raise Retry() from error``, that is the cause."""
    return error.__cause__ if isinstance(error, Retry) and error.__cause__ is not None else error


def _with_policy_delay(
    result: AttemptResult, attempt: int, policy: RetryPolicy, draw: Callable[[], float]
) -> AttemptResult:
    wait = wait_after(policy, attempt, draw)
    return _with_delay(result._replace(reason=_join_reasons(result.reason, wait.fault)), wait.seconds)


def _join_reasons(*reasons: str | None) -> str | None:
    joined = "; ".join(reason for reason in reasons if reason)
    return sanitise_text(joined, REASON_LIMIT) if joined else None


def decide_after_stop(
    claim: ClaimedJob,
    stop: Stop,
    run_microseconds: int,
    retry_policy: RetryPolicy,
    *,
    job_type: str = "",
    error: BaseException | None = None,
    max_interruptions: int | None = None,
    draw: Callable[[], float] = random.random,
) -> AttemptResult:
    """Return the result for a handler that stopped, or was abandoned, after a stop request.

    Args:
        stop: A lost lease gives an interruption, which the fencing token then rejects.
        retry_policy: Gives the delay after a timeout.
        job_type: The name to group by, for a timeout without an exception.
        error: The exception that the handler raised, if it should be recorded.
        max_interruptions: A job that is interrupted more often than this becomes a dead letter.
    """
    if stop.kind in (StopKind.DRAINING, StopKind.LOST):
        return interrupt(claim, stop.reason, max_interruptions)._replace(run_microseconds=run_microseconds)
    record = None if error is None else record_error(choose_error(error, (), retry_policy), error)
    base = AttemptResult(
        claim.id, claim.lease_token, Outcome.CANCELLED, JobState.CANCELLED, 0.0, run_microseconds, None, record,
        sanitise_text(stop.reason, REASON_LIMIT),
    )  # fmt: skip
    if stop.kind is StopKind.CANCELLED:
        return base
    timed_out = base._replace(
        outcome=Outcome.TIMED_OUT, error=record or record_without_exception(TIMED_OUT, job_type, stop.reason)
    )
    if claim.attempt >= claim.max_attempts:
        return timed_out._replace(next_state=JobState.DEAD)
    return _with_policy_delay(timed_out, claim.attempt, retry_policy, draw)


def decide_after_loss(job: ExpiredLease, delay_seconds: float, quarantine_after: int | None = None) -> AttemptResult:
    """Return the result for a job whose lease expired because its worker died or stalled.

    An attempt is counted only if the job had started and was alone in its worker. Otherwise the job becomes pending,
    and from now on is only claimed into a free slot, so that a job that crashes workers can be identified.

    Args:
        delay_seconds: The delay before the next attempt.
        quarantine_after: The number of crashes after which the job is quarantined, or ``None`` for never.
    """
    lost = AttemptResult(job.id, job.lease_token, Outcome.LOST, JobState.PENDING, reason="worker lost")
    if not job.has_begun:
        return lost._replace(reason=LOST_BEFORE_START)
    if not job.is_charged:
        return lost._replace(reason=LOST_WITH_OTHERS if job.is_shared else LOST_IN_OUTAGE)
    lost = lost._replace(error=record_without_exception(WORKER_LOST, job.job_type, "worker lost"))
    if job.attempt >= job.max_attempts:
        return lost._replace(next_state=JobState.DEAD)
    return _quarantine(lost, job.deaths + 1, quarantine_after) or _with_delay(lost, delay_seconds)


def decide_overdue(job: OverdueJob, retry_policy: RetryPolicy) -> AttemptResult:
    """Return the result for a job that is past its timeout while its worker keeps renewing the lease."""
    reason = "timeout exceeded and the worker did not stop the job"
    timed_out = AttemptResult(
        job.id, job.lease_token, Outcome.TIMED_OUT, JobState.DEAD,
        error=record_without_exception(TIMED_OUT, job.job_type, reason), reason=reason, cause=OutcomeCause.OVERDUE,
    )  # fmt: skip
    if job.attempt >= job.max_attempts:
        return timed_out
    return _with_policy_delay(timed_out, job.attempt, retry_policy, random.random)


def decide_after_child_death(
    claim: ClaimedJob,
    cause: str,
    run_microseconds: int,
    retry_policy: RetryPolicy,
    *,
    job_type: str = "",
    quarantine_after: int | None = None,
) -> AttemptResult:
    """Return the result for a job whose child process died. It counts as an attempt, like a worker crash.

    Args:
        cause: How the child exited, such as ``on signal 9 (SIGKILL)``.
        quarantine_after: The number of crashes after which the job is quarantined, or ``None`` for never.
    """
    reason = sanitise_text(f"child process exited {cause}", REASON_LIMIT)
    lost = AttemptResult(
        claim.id, claim.lease_token, Outcome.LOST, JobState.DEAD, 0.0, run_microseconds,
        error=record_without_exception(WORKER_LOST, job_type, reason), reason=reason,
    )  # fmt: skip
    if claim.attempt >= claim.max_attempts:
        return lost
    if parked := _quarantine(lost, claim.deaths + 1, quarantine_after):
        return parked
    return _with_policy_delay(lost, claim.attempt, retry_policy, random.random)


def release(claim: ClaimedJob) -> AttemptResult:
    """Return the result for a job that never started. It returns to its queue as if it had not been claimed."""
    return AttemptResult(claim.id, claim.lease_token, Outcome.RELEASED, JobState.PENDING)


def interrupt(claim: ClaimedJob, reason: str, limit: int | None = None) -> AttemptResult:
    """Return the result for a running job whose worker must exit. It becomes pending, and no attempt is counted.

    A job that is interrupted more than ``limit`` times becomes a dead letter.
    """
    interrupted = AttemptResult(claim.id, claim.lease_token, Outcome.INTERRUPTED, JobState.PENDING, reason=reason)
    if limit is None or claim.interruptions < limit:
        return interrupted
    times = claim.interruptions + 1
    return interrupted._replace(
        next_state=JobState.DEAD, reason=f"interrupted {counted(times, 'time')} (limit: {limit}): {reason}"
    )


def record_error(error: BaseException, group: BaseException | None = None) -> ErrorRecord:
    """Return the details to store for an exception, even if formatting it raises. The traceback shows its ``group``."""
    return ErrorRecord(
        error_class=sanitise_text(name_class(type(error)), 200),
        message=sanitise_text(_text_of(error), MESSAGE_LIMIT),
        traceback=sanitise_text(_traceback_of(error if group is None else group), TRACEBACK_LIMIT),
        fingerprint=fingerprint_error(error),
    )


def record_without_exception(error_class: str, job_type: str, message: str) -> ErrorRecord:
    """Return the details to store for ``WORKER_LOST`` or ``TIMED_OUT``. They are grouped by class and job type."""
    text = sanitise_text(message, MESSAGE_LIMIT)
    return ErrorRecord(error_class, text, None, fingerprint_without_exception(error_class, job_type))


def _quarantine(lost: AttemptResult, deaths: int, limit: int | None) -> AttemptResult | None:
    """Return a result that parks the job if it has crashed ``limit`` workers, and otherwise ``None``."""
    if limit is None or deaths < limit:
        return None
    reason = sanitise_text(f"{lost.reason}; quarantined after {counted(deaths, 'crash', 'crashes')}", REASON_LIMIT)
    return lost._replace(next_state=JobState.PARKED, reason=reason)


def _with_delay(result: AttemptResult, seconds: float) -> AttemptResult:
    return result._replace(next_state=JobState.SCHEDULED if seconds > 0 else JobState.PENDING, delay_seconds=seconds)


def _reason_of(directive: Directive) -> str:
    """Return a directive's reason as text. Handlers often pass the exception that they caught."""
    reason = getattr(directive, "reason", None)
    return "" if reason is None else sanitise_text(_text_of(reason), REASON_LIMIT)


def _text_of(error: object) -> str:
    try:
        return bounded_str(error)
    except BaseException as raised:
        return f"<the text of this error raised {type(raised).__name__}>"


def _traceback_of(error: BaseException) -> str:
    try:
        with starting_at_handler(error):
            return format_traceback(error)
    except BaseException as raised:
        return f"{_NO_TRACEBACK} {type(raised).__name__}>"


def is_readable(record: ErrorRecord | None) -> bool:
    """Return whether the error's traceback was formatted successfully, so that other code can safely format it too."""
    return record is not None and record.traceback is not None and not record.traceback.startswith(_NO_TRACEBACK)


def park_quarantined(result: AttemptResult, quarantined: Collection[int]) -> AttemptResult:
    """Park the job instead of retrying it if its error's fingerprint is in ``quarantined``."""
    error = result.error
    if error is None or error.fingerprint not in quarantined:
        return result
    if result.next_state not in _RETRY_STATES or result.outcome not in FAILURES:
        return result
    reason = f"error group {error.fingerprint:016x} is quarantined"
    return result._replace(next_state=JobState.PARKED, delay_seconds=0.0, reason=reason)
