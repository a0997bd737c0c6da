"""The rules of the job options ``at_most_once`` and ``retry_on_timeout``, which replace a retry with a dead letter."""

from typing import Protocol

from django_pgbroker.domain.attempt_results import REASON_LIMIT, WORKER_LOST, record_without_exception
from django_pgbroker.domain.directives import Retry, Snooze
from django_pgbroker.domain.failures.classification import ErrorRules, explain_no_retry, list_classes
from django_pgbroker.domain.failures.exception_groups import list_errors
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import JobState, Outcome, OutcomeCause

_AT_MOST_ONCE = "; not retried: at_most_once=True"
_TOO_MANY_CRASHES = "; not retried: too many crashes"
_TIMEOUT_IS_FINAL = "; not retried: retry_on_timeout=False"

#: A crash can come between the commit of a job's start and its handler, so even a recorded start leaves doubt.
_WORKER_LOST = "worker lost, and the job may or may not have run"
_EARLIER_CLAIM = "an earlier claim was lost or interrupted, and the job may or may not have run"


class RetryOptions(Protocol):
    """The fields of ``JobType`` that these rules read."""

    @property
    def name(self) -> str: ...

    @property
    def at_most_once(self) -> bool: ...

    @property
    def retry_on_timeout(self) -> bool: ...

    @property
    def no_retry_reason(self) -> str | None: ...

    @property
    def can_be_quarantined(self) -> bool: ...


def can_repeat(job_type: RetryOptions) -> bool:
    """Return whether a handler that has failed may start again without asking for it."""
    return not (job_type.at_most_once or job_type.no_retry_reason)


def is_final_attempt(claim: ClaimedJob, job_type: RetryOptions) -> bool:
    """Return whether a failure would end the job."""
    return claim.attempt >= claim.max_attempts or not can_repeat(job_type)


def forbid_retry(result: AttemptResult, job_type: RetryOptions | None) -> AttemptResult:
    """Return a dead letter if ``result`` would run the job again and its type forbids that, and otherwise ``result``.

    Call this for every result of a handler that may have started, unless it has asked for another run.
    """
    if job_type is None or result.next_state.is_finished or result.outcome is Outcome.RELEASED:
        return result
    if result.outcome is Outcome.TIMED_OUT and not job_type.retry_on_timeout:
        return make_dead(result, _TIMEOUT_IS_FINAL)
    if result.next_state is JobState.PARKED and result.error and not job_type.can_be_quarantined:
        return make_dead(result._replace(reason=result.error.message), _TOO_MANY_CRASHES)
    if result.outcome is Outcome.FAILED and job_type.no_retry_reason:
        return make_dead(result, f"; not retried: {job_type.no_retry_reason}")
    return make_dead(result, _AT_MOST_ONCE) if job_type.at_most_once else result


def make_dead(result: AttemptResult, explanation: str) -> AttemptResult:
    """Return ``result`` as a dead letter, with ``explanation`` at the end of its reason."""
    cause = sanitise_text(result.reason or "", REASON_LIMIT - len(explanation))
    return result._replace(next_state=JobState.DEAD, delay_seconds=0.0, reason=(cause + explanation).removeprefix("; "))


def asks_for_retry(error: BaseException, own_rules: ErrorRules) -> bool:
    """Return whether an exception requests another run: it is ``Retry`` or ``Snooze``, or ``retry_on`` lists it.

    In an exception group, every error must request it.
    """
    return all(_asks_for_retry(each, own_rules) for each in list_errors(error, [own_rules]))


def _asks_for_retry(error: BaseException, own_rules: ErrorRules) -> bool:
    if any(kind is Retry or kind is Snooze for kind in list_classes(error)):
        return True
    return bool(own_rules.retry_on) and explain_no_retry(error, [own_rules]) is None


def decide_lost_for_good(job_id: int, lease_token: int, job_type: str, cause: str = _WORKER_LOST) -> AttemptResult:
    """Return the dead letter for an at-most-once job whose claim was lost."""
    error = record_without_exception(WORKER_LOST, job_type, cause)
    return AttemptResult(job_id, lease_token, Outcome.LOST, JobState.DEAD, error=error, reason=cause + _AT_MOST_ONCE)


def refuse_repeat(claim: ClaimedJob, job_type: RetryOptions) -> AttemptResult | None:
    """Return a dead letter for an at-most-once job that was requeued by a process that didn't know the option."""
    if job_type.at_most_once and (claim.lapses or claim.interruptions):
        refusal = decide_lost_for_good(claim.id, claim.lease_token, job_type.name, _EARLIER_CLAIM)
        return refusal._replace(cause=OutcomeCause.REFUSED_REPEAT)
    return None
