"""Stop retrying a job that has timed out or crashed too often, although it has attempts left."""

import json

from django_pgbroker.domain.failures.no_retry import make_dead
from django_pgbroker.domain.internal_headers import TIMEOUTS_HEADER
from django_pgbroker.domain.records import AttemptResult, ClaimedJob, ExpiredLease, OverdueJob
from django_pgbroker.domain.states import JobState, Outcome


def limit_timeouts(
    result: AttemptResult, job: ClaimedJob | ExpiredLease | OverdueJob, limit: int | None
) -> AttemptResult:
    """Return a dead letter if ``result`` is the last timeout or crash that the job may have, or else ``result``."""
    # A loss has no error unless it counts as a crash.
    if result.outcome not in (Outcome.TIMED_OUT, Outcome.LOST) or result.error is None or result.next_state.is_finished:
        return result
    # Maintenance can't write the header. An overdue job's lapses include its earlier reclaims, and its crashes.
    lost = job.lapses if isinstance(job, OverdueJob) else job.deaths
    count = min(_count_timeouts(job.headers) + lost + 1, job.attempt)
    if limit is None or count < limit:
        return result
    if result.next_state is JobState.PARKED:
        result = result._replace(reason=result.error.message)
    return make_dead(result, f"; not retried: {count} attempts timed out or crashed")


def _count_timeouts(headers: str | None) -> int:
    """Return how often a job has timed out, from its JSON headers."""
    if headers is None or TIMEOUTS_HEADER not in headers:
        return 0
    try:
        return len(json.loads(headers)[TIMEOUTS_HEADER])
    except (KeyError, TypeError, ValueError, RecursionError):
        return 0
