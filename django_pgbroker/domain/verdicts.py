"""Judge how a handler ended: what is recorded, and where its job goes next. For the executor and the reclaimer."""

import math
import random
from collections.abc import Callable, Sequence
from datetime import timedelta

from django_pgbroker.domain.directives import Cancel, Directive, Discard, Retry, Snooze
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.failures.backoff import RetryPolicy
from django_pgbroker.domain.failures.classification import ErrorRules, explain_no_retry
from django_pgbroker.domain.failures.error_classes import name_class
from django_pgbroker.domain.failures.fingerprint import fingerprint_absence, fingerprint_error
from django_pgbroker.domain.failures.retry_after import lengthen_to_request
from django_pgbroker.domain.failures.retry_by_error import wait_after
from django_pgbroker.domain.failures.tracebacks import TRACEBACK_LIMIT, format_traceback
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.plurals import counted
from django_pgbroker.domain.records import AttemptResult, ClaimedJob, ErrorRecord, ExpiredLease, OverdueJob
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.domain.text import bounded_str
from django_pgbroker.domain.typed.annotations import KnownClasses
from django_pgbroker.domain.typed.encoding import encode_result

MESSAGE_LIMIT = 2_000
REASON_LIMIT = 500

#: In place of a traceback that cannot be written.
_NO_TRACEBACK = "<the traceback of this error raised"

#: The reason of a loss that cost no attempt: the job only waited in the worker that died.
LOST_WAITING = "worker lost before the job started"

#: The reasons of a loss that cost no attempt, because something else may have caused it.
LOST_WITH_OTHERS = "worker lost while it held several jobs"
LOST_IN_OUTAGE = "worker lost during a database outage"

#: Classes of failures that left no exception: of a job whose worker, or child process, died under it, and of one that
#: did not end in time.
WORKER_LOST = "django_pgbroker.WorkerLost"
TIMED_OUT = "django_pgbroker.TimedOut"


def judge_result(
    claim: ClaimedJob, value: object, run_microseconds: int, limit: int, classes: KnownClasses | None = None
) -> AttemptResult:
    """The verdict of a handler that returned.

    A result that cannot be stored does not undo the work: the job is completed without it, and the reason says so.

    Args:
        claim: the job that ran.
        value: what the handler returned; None stores nothing.
        run_microseconds: how long it ran.
        limit: the most bytes of JSON that a result may take.
        classes: those that a result may contain.
    """
    result = reason = None
    if value is not None:
        try:
            result = encode_result(value, limit, classes)
        except PgbrokerError as error:
            reason = sanitise_text(f"result not stored: {error}", REASON_LIMIT)
    return AttemptResult(
        claim.id, claim.lease_token, Outcome.COMPLETED, JobState.COMPLETED, 0.0, run_microseconds, result, None, reason
    )


def judge_error(
    claim: ClaimedJob,
    error: BaseException,
    run_microseconds: int,
    retry_policy: RetryPolicy,
    choose: Callable[[], float] = random.random,
    *,
    rules: Sequence[ErrorRules] = (),
    most_snoozes: int | None = None,
) -> AttemptResult:
    """The verdict of a handler that raised.

    Args:
        claim: the job that ran.
        error: what it raised; a Directive is obeyed, everything else is a failure.
        run_microseconds: how long it ran.
        retry_policy: the delays of this job.
        choose: draws the jitter, between 0 and 1.
        rules: which errors are retried, the stronger place first.
        most_snoozes: how often the job may be put off; once more, and it is a dead letter.
    """
    base = AttemptResult(claim.id, claim.lease_token, Outcome.FAILED, JobState.DEAD, run_microseconds=run_microseconds)
    reason = _reason_of(error) if isinstance(error, Directive) else ""
    match error:
        case Snooze():
            snoozed = base._replace(outcome=Outcome.SNOOZED, reason=reason or None)
            return _snooze(snoozed, claim.snoozes + 1, _as_seconds(error.seconds), most_snoozes)
        case Cancel():
            return base._replace(outcome=Outcome.CANCELLED, next_state=JobState.CANCELLED, reason=reason or None)
    failed = base._replace(error=record_error(error))
    if isinstance(error, Discard):
        return failed._replace(reason=reason or "discarded by the handler")
    if not isinstance(error, Directive) and (refusal := explain_no_retry(error, rules)):
        return failed._replace(reason=sanitise_text(refusal, REASON_LIMIT))
    if claim.attempt >= claim.max_attempts:
        return failed._replace(reason=reason or "attempts exhausted")
    if isinstance(error, Retry) and error.after is not None:
        return _wait(failed._replace(reason=reason or None), _as_seconds(error.after))
    wait = wait_after(retry_policy, claim.attempt, choose, _meant_error(error))
    seconds = lengthen_to_request(wait.seconds, error, choose)
    return _wait(failed._replace(reason=_join_reasons(reason, wait.fault)), seconds)


def _snooze(result: AttemptResult, times: int, seconds: float, most: int | None) -> AttemptResult:
    if most is None or times <= most:
        return _wait(result, seconds)
    return result._replace(reason=_join_reasons(f"snoozed {counted(times, 'time')} (limit: {most:,})", result.reason))


def _meant_error(error: BaseException) -> BaseException:
    """What a policy is asked about: a Retry that was raised from an error stands for it."""
    return error.__cause__ if isinstance(error, Retry) and error.__cause__ is not None else error


def _wait_by_policy(
    result: AttemptResult, attempt: int, policy: RetryPolicy, choose: Callable[[], float]
) -> AttemptResult:
    wait = wait_after(policy, attempt, choose)
    return _wait(result._replace(reason=_join_reasons(result.reason, wait.fault)), wait.seconds)


def _join_reasons(*reasons: str | None) -> str | None:
    joined = "; ".join(reason for reason in reasons if reason)
    return sanitise_text(joined, REASON_LIMIT) if joined else None


def judge_stop(
    claim: ClaimedJob,
    stop: Stop,
    run_microseconds: int,
    retry_policy: RetryPolicy,
    *,
    job_type: str = "",
    error: BaseException | None = None,
    most_interruptions: int | None = None,
    choose: Callable[[], float] = random.random,
) -> AttemptResult:
    """The verdict of a handler that ended, or was given up, because it was asked to.

    Args:
        claim: the job that ran.
        stop: why it had to end; a lost lease makes an interruption, which the fence refuses.
        run_microseconds: how long it ran.
        retry_policy: the delays of this job type, for a time-out.
        job_type: its name, for a time-out without an error.
        error: what it raised, if that is worth keeping.
        most_interruptions: as for ``interrupt``.
        choose: draws the jitter, between 0 and 1.
    """
    if stop.kind in (StopKind.DRAINING, StopKind.LOST):
        return interrupt(claim, stop.reason, most_interruptions)._replace(run_microseconds=run_microseconds)
    record = None if error is None else record_error(error)
    base = AttemptResult(
        claim.id, claim.lease_token, Outcome.CANCELLED, JobState.CANCELLED, 0.0, run_microseconds, None, record,
        sanitise_text(stop.reason, REASON_LIMIT),
    )  # fmt: skip
    if stop.kind is StopKind.CANCELLED:
        return base
    timed_out = base._replace(
        outcome=Outcome.TIMED_OUT, error=record or record_absence(TIMED_OUT, job_type, stop.reason)
    )
    if claim.attempt >= claim.max_attempts:
        return timed_out._replace(next_state=JobState.DEAD)
    return _wait_by_policy(timed_out, claim.attempt, retry_policy, choose)


def judge_loss(job: ExpiredLease, delay_seconds: float, quarantine_after: int | None = None) -> AttemptResult:
    """The verdict of a claim whose lease lapsed: its worker died or stalled.

    An attempt is counted only if the job had begun and was alone in its worker. Otherwise it is pending again, and from
    now on it is only claimed into a free slot, so that a job that kills its worker cannot hide among those that wait.

    Args:
        job: that was lost.
        delay_seconds: until its next attempt.
        quarantine_after: so many deaths have it wait in quarantine instead; ``None`` never.
    """
    lost = AttemptResult(job.id, job.lease_token, Outcome.LOST, JobState.PENDING, reason="worker lost")
    if not job.has_begun:
        return lost._replace(reason=LOST_WAITING)
    if not job.is_charged:
        return lost._replace(reason=LOST_WITH_OTHERS if job.is_shared else LOST_IN_OUTAGE)
    lost = lost._replace(error=record_absence(WORKER_LOST, job.job_type, "worker lost"))
    if job.attempt >= job.max_attempts:
        return lost._replace(next_state=JobState.DEAD)
    return _quarantine(lost, job.deaths + 1, quarantine_after) or _wait(lost, delay_seconds)


def judge_overdue(
    job: OverdueJob, retry_policy: RetryPolicy, choose: Callable[[], float] = random.random
) -> AttemptResult:
    """The verdict of a running job whose worker keeps its lease and does not stop it."""
    reason = "timeout exceeded and the worker did not stop the job"
    timed_out = AttemptResult(
        job.id, job.lease_token, Outcome.TIMED_OUT, JobState.DEAD,
        error=record_absence(TIMED_OUT, job.job_type, reason), reason=reason,
    )  # fmt: skip
    if job.attempt >= job.max_attempts:
        return timed_out
    return _wait_by_policy(timed_out, job.attempt, retry_policy, choose)


def judge_child_death(
    claim: ClaimedJob,
    cause: str,
    run_microseconds: int,
    retry_policy: RetryPolicy,
    choose: Callable[[], float] = random.random,
    *,
    job_type: str = "",
    quarantine_after: int | None = None,
) -> AttemptResult:
    """The verdict of a job whose child process died under it: the attempt is spent, as with a worker that dies.

    Args:
        claim: the job that ran.
        cause: how the child ended, as ``on signal 9 (SIGKILL)``.
        run_microseconds: how long it ran.
        retry_policy: the delays of this job type.
        choose: draws the jitter, between 0 and 1.
        job_type: its name.
        quarantine_after: as for ``judge_loss``.
    """
    reason = sanitise_text(f"child process exited {cause}", REASON_LIMIT)
    lost = AttemptResult(
        claim.id, claim.lease_token, Outcome.LOST, JobState.DEAD, 0.0, run_microseconds,
        error=record_absence(WORKER_LOST, job_type, reason), reason=reason,
    )  # fmt: skip
    if claim.attempt >= claim.max_attempts:
        return lost
    if parked := _quarantine(lost, claim.deaths + 1, quarantine_after):
        return parked
    return _wait_by_policy(lost, claim.attempt, retry_policy, choose)


def release(claim: ClaimedJob) -> AttemptResult:
    """The verdict of a claim that never began: back to the queue as if it had not been claimed."""
    return AttemptResult(claim.id, claim.lease_token, Outcome.RELEASED, JobState.PENDING)


def interrupt(claim: ClaimedJob, reason: str, most: int | None = None) -> AttemptResult:
    """The verdict of a running job whose worker must go: pending again, no attempt counted.

    Args:
        claim: the job that runs.
        reason: kept in the history.
        most: how often the job may be interrupted; once more, and it is a dead letter.
    """
    interrupted = AttemptResult(claim.id, claim.lease_token, Outcome.INTERRUPTED, JobState.PENDING, reason=reason)
    if most is None or claim.interruptions < most:
        return interrupted
    times = claim.interruptions + 1
    return interrupted._replace(
        next_state=JobState.DEAD, reason=f"interrupted {counted(times, 'time')} (limit: {most}): {reason}"
    )


def record_error(error: BaseException) -> ErrorRecord:
    """What is kept of an exception, whatever its text, class or traceback does."""
    return ErrorRecord(
        error_class=sanitise_text(name_class(type(error)), 200),
        message=sanitise_text(_text_of(error), MESSAGE_LIMIT),
        traceback=sanitise_text(_traceback_of(error), TRACEBACK_LIMIT),
        fingerprint=fingerprint_error(error),
    )


def record_absence(error_class: str, job_type: str, message: str) -> ErrorRecord:
    """What is kept of a failure that left no exception: it is grouped by its class and the job type.

    Args:
        error_class: ``WORKER_LOST`` or ``TIMED_OUT``.
        job_type: name of the type.
        message: what is known.
    """
    text = sanitise_text(message, MESSAGE_LIMIT)
    return ErrorRecord(error_class, text, None, fingerprint_absence(error_class, job_type))


def _quarantine(lost: AttemptResult, deaths: int, most: int | None) -> AttemptResult | None:
    """Where a job has killed so many workers, the verdict that has it wait until somebody has looked."""
    if most is None or deaths < most:
        return None
    reason = sanitise_text(f"{lost.reason}; quarantined after {counted(deaths, 'crash', 'crashes')}", REASON_LIMIT)
    return lost._replace(next_state=JobState.PARKED, reason=reason)


def _wait(result: AttemptResult, seconds: float) -> AttemptResult:
    return result._replace(next_state=JobState.SCHEDULED if seconds > 0 else JobState.PENDING, delay_seconds=seconds)


#: A year: no back-off is longer, and no date overflows.
_MAX_WAIT_SECONDS = 366 * 86_400.0


def _as_seconds(value: object) -> float:
    """A delay that the database can add to a date, whatever a handler gave."""
    try:
        seconds = float(value.total_seconds() if isinstance(value, timedelta) else value)  # type: ignore[arg-type]
    except OverflowError:
        return _MAX_WAIT_SECONDS
    except (TypeError, ValueError):
        return 0.0
    return 0.0 if math.isnan(seconds) else min(max(seconds, 0.0), _MAX_WAIT_SECONDS)


def _reason_of(directive: Directive) -> str:
    """What a handler gave as the reason, often the exception that it caught."""
    reason = getattr(directive, "reason", None)
    return "" if reason is None else sanitise_text(_text_of(reason), REASON_LIMIT)


def _text_of(error: object) -> str:
    try:
        return bounded_str(error)
    except BaseException as raised:
        return f"<the text of this error raised {type(raised).__name__}>"


def _traceback_of(error: BaseException) -> str:
    try:
        return format_traceback(error)
    except BaseException as raised:
        return f"{_NO_TRACEBACK} {type(raised).__name__}>"


def is_readable(record: ErrorRecord | None) -> bool:
    """Whether an error could be written with its traceback, so that others can try as well."""
    return record is not None and record.traceback is not None and not record.traceback.startswith(_NO_TRACEBACK)
