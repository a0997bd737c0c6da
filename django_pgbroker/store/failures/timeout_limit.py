"""Stop retrying a job with the default attempts once it has timed out or crashed three times."""

from django_pgbroker.conf import get_settings, is_configured
from django_pgbroker.domain.failures.defaults import DEFAULT_ATTEMPTS, DEFAULT_TIMEOUTS_AND_CRASHES, count_timeouts
from django_pgbroker.domain.failures.no_retry import make_dead
from django_pgbroker.domain.records import AttemptResult, ClaimedJob, ExpiredLease, OverdueJob
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.registry import JobType


def limit_timeouts(
    result: AttemptResult, job: ClaimedJob | ExpiredLease | OverdueJob, job_type: JobType | None
) -> AttemptResult:
    """Return a dead letter if ``result`` is the last timeout or crash that the job may have, or else ``result``."""
    # A loss has no error unless it counts as a crash.
    if result.outcome not in (Outcome.TIMED_OUT, Outcome.LOST) or result.error is None or result.next_state.is_finished:
        return result
    limit = _find_limit(job.max_attempts, job_type)
    # During the first attempt after a redrive, the header still has the old count.
    count = min(count_timeouts(job.headers) + job.deaths + 1, job.attempt)
    if limit is None or count < limit:
        return result
    if result.next_state is JobState.PARKED:
        result = result._replace(reason=result.error.message)
    return make_dead(result, f"; not retried: {count} attempts timed out or crashed")


def _find_limit(max_attempts: int, job_type: JobType | None) -> int | None:
    """Return ``None`` if the project chose the number of attempts. All of them may then time out or crash."""
    if is_configured("DEFAULT_MAX_ATTEMPTS") or (job_type is not None and job_type.max_attempts is not None):
        return None
    # A circuit breaker gives a job an extra attempt for each probe, so that probing costs it nothing.
    probes = max_attempts - DEFAULT_ATTEMPTS
    if probes == 0 or (probes > 0 and _may_have_breaker(job_type)):
        return DEFAULT_TIMEOUTS_AND_CRASHES + probes
    return None


def _may_have_breaker(job_type: JobType | None) -> bool:
    queues = get_settings().queues or {}
    return bool(job_type and job_type.breaker) or any(queue.breaker for queue in queues.values())
