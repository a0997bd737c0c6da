"""Say in the log how a handler ended that did not complete its job. Called by the executor and the pools."""

from contextlib import suppress
from typing import Any

from django_pgbroker import telemetry
from django_pgbroker.domain.directives import Directive, Discard, Retry
from django_pgbroker.domain.failures.error_classes import name_class
from django_pgbroker.domain.records import ClaimedJob, Verdict
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import JobStopped
from django_pgbroker.domain.verdicts import is_readable
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.waiting_log import tell_quarantined

_PHRASES = {
    Outcome.TIMED_OUT: "timed out",
    Outcome.SNOOZED: "was snoozed",
    Outcome.CANCELLED: "was cancelled",
    Outcome.LOST: "was lost",
    Outcome.INTERRUPTED: "was interrupted",
}


def tell_verdict(
    job_type: JobType,
    claim: ClaimedJob,
    verdict: Verdict,
    error: BaseException | None = None,
    *,
    queue: str | None = None,
    is_muted: bool = False,
) -> None:
    """Log how a handler ended that did not complete its job; never raises, whatever handlers of logging do.

    A dead letter is one line at level error, with the traceback of what was raised; no other line is an error.

    Args:
        job_type: of the job.
        claim: of the job.
        verdict: on it.
        error: what it raised, if that is worth a traceback.
        queue: of the job.
        is_muted: whether a dead letter is no error but info, as operators know of its error.
    """
    for shows_traceback in (True, False):
        with suppress(BaseException):
            _tell(job_type, claim, verdict, error, queue, is_muted=is_muted, shows_traceback=shows_traceback)
            return


def _tell(
    job_type: JobType,
    claim: ClaimedJob,
    verdict: Verdict,
    error: BaseException | None,
    queue: str | None,
    *,
    is_muted: bool,
    shows_traceback: bool,
) -> None:
    # its class may lie to isinstance
    kind = type(error)
    fields = _list_fields(job_type, claim, verdict, queue)
    is_asked = issubclass(kind, Directive | JobStopped)
    has_failed = error is not None and (not is_asked or issubclass(kind, Retry | Discard))
    name = None if is_asked or error is None else name_class(kind).rpartition(".")[2]
    words = ": ".join(each for each in (name, verdict.reason) if each)
    message = _describe(job_type.name, claim, verdict, words)
    if verdict.next_state is JobState.DEAD:
        tell = telemetry.info if is_muted else telemetry.error
        is_shown = has_failed and shows_traceback and is_readable(verdict.error)
        tell("job.dead", message, exc_info=error if is_shown else None, **fields)
    elif verdict.next_state is JobState.PARKED:
        tell_quarantined(words, **fields)
    elif verdict.outcome is Outcome.TIMED_OUT:
        telemetry.warning("job.timed_out", message, **fields)
    elif is_asked or error is None or verdict.outcome is Outcome.CANCELLED:
        telemetry.info(f"job.{verdict.outcome.label}", message, **fields)
    else:
        # its traceback is in the history; the log has one for the job, when it is given up
        telemetry.warning("job.failed", message, **fields)


def _describe(job_type: str, claim: ClaimedJob, verdict: Verdict, cause: str) -> str:
    what = _PHRASES.get(verdict.outcome, verdict.outcome.label)
    text = f"{job_type} {what} (attempt {claim.attempt} of {claim.max_attempts})"
    text += f": {cause.rstrip('.')}." if cause else "."
    if verdict.next_state is JobState.DEAD:
        return f"{text} The job is now a dead letter."
    if verdict.next_state is JobState.CANCELLED:
        return text
    return f"{text} Retrying in {verdict.delay_seconds:.1f}s."


def _list_fields(job_type: JobType, claim: ClaimedJob, verdict: Verdict, queue: str | None) -> dict[str, Any]:
    fields = {"job": claim.id, "job_type": job_type.name, "queue": queue, "attempt": claim.attempt}
    fields |= {"token": claim.lease_token}
    if verdict.error is not None:
        fields["fingerprint"] = f"{verdict.error.fingerprint:016x}"
    return fields
