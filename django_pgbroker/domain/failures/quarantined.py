"""Jobs that would be tried again after a quarantined error wait instead. For the worker and the duties."""

from collections.abc import Collection

from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import FAILURES, JobState

_WAITING = (JobState.SCHEDULED, JobState.PENDING)


def park_quarantined(result: AttemptResult, quarantined: Collection[int]) -> AttemptResult:
    """Park the job instead of retrying it if its error's fingerprint is in ``quarantined``."""
    error = result.error
    if error is None or error.fingerprint not in quarantined:
        return result
    if result.next_state not in _WAITING or result.outcome not in FAILURES:
        return result
    reason = f"error group {error.fingerprint:016x} is quarantined"
    return result._replace(next_state=JobState.PARKED, delay_seconds=0.0, reason=reason)
