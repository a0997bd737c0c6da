"""Preview the retry delays of one job, for its detail page."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import islice
from typing import Any

from django_pgbroker.domain.failures.classification import dotted_error_name
from django_pgbroker.domain.failures.retry_by_error import Computed, walk_error_policies
from django_pgbroker.domain.failures.retry_preview import DelayBounds, describe_delays, describe_policy, list_delays
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job
from django_pgbroker.registry import JobType, choose_retry_policy, registry

#: The number of delays to show.
SHOWN_DELAYS = 5


@dataclass(frozen=True, slots=True)
class RetryPreview:
    """A job's retry policy and its next delays.

    Attributes:
        policy: A description of the policy.
        waits: The delays after the next attempts of a live job. The last attempt has none.
        waits_by_error: The delays for each exception class in a ``ByError``. Empty if a function uses the error.
    """

    policy: str
    waits: tuple[DelayBounds, ...]
    waits_by_error: Mapping[str, list[DelayBounds]]

    @property
    def next_waits(self) -> str:
        """A description of the delays."""
        if not (self.waits and self.waits_by_error):
            return describe_delays(self.waits)
        cases = {**self.waits_by_error, "any other failure": list(self.waits)}
        return "; ".join(
            f"after {name}, {describe_delays(waits) or 'computed by its function'}" for name, waits in cases.items()
        )


def preview_retries(job: Any, payload_row: Any) -> RetryPreview | None:
    """Return the preview for a ``Job`` or ``ArchivedJob``, or ``None`` if this process doesn't know its policy.

    ``payload_row`` is the row with the job's headers, or ``None``.
    """
    job_type = registry.find(job.job_type.name)
    headers = getattr(payload_row, "headers", None)
    if job_type is None and not headers:
        return None
    policy = choose_retry_policy(job_type, json.dumps(headers) if headers else None)
    attempts = _next_attempts(job)
    by_error = {
        dotted_error_name(name): [] if isinstance(each, Computed) and each.takes_error else list_delays(each, attempts)
        for name, each in walk_error_policies(policy)
    }
    description = describe_policy(policy) + _describe_restriction(job_type)
    return RetryPreview(description, tuple(list_delays(policy, attempts)), by_error)


def _describe_restriction(job_type: JobType | None) -> str:
    if job_type is not None and job_type.at_most_once:
        causes = "Retry or an exception in retry_on" if job_type.error_rules.retry_on else "Retry"
        return f"; only if the handler raises {causes} (at_most_once=True)"
    if job_type is not None and job_type.no_retry_reason:
        return "; only after a crash, or if the handler raises Retry"
    if job_type is not None and not job_type.retry_on_timeout:
        return "; not after a timeout (retry_on_timeout=False)"
    return ""


def _next_attempts(job: Any) -> list[int]:
    if not isinstance(job, Job):
        return []
    following = job.attempt if job.state == JobState.RUNNING else job.attempt + 1
    return list(islice(range(following, job.max_attempts), SHOWN_DELAYS))
