"""What the retry policy of one job will do. For ``pgbroker_jobs show`` and the page of a job."""

import json
from dataclasses import dataclass
from itertools import islice
from typing import Any

from django_pgbroker.domain.failures.retry_preview import DelayBounds, describe_delays, describe_policy, list_delays
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job
from django_pgbroker.registry import choose_retry_policy, registry

#: So many waits are shown.
SHOWN_WAITS = 5


@dataclass(frozen=True, slots=True)
class RetryOutlook:
    """How a job waits when it fails.

    Args:
        policy: in words.
        waits: after the next attempts of a live job, if they fail; the last attempt is followed by none.
    """

    policy: str
    waits: tuple[DelayBounds, ...]

    @property
    def next_waits(self) -> str:
        """The waits in words."""
        return describe_delays(self.waits)


def foresee_retries(job: Any, carrier: Any) -> RetryOutlook | None:
    """How a job waits when it fails; None where neither the job nor this process's code says.

    Args:
        job: a ``Job`` or an ``ArchivedJob``.
        carrier: the row with its headers, or None.
    """
    job_type = registry.find(job.job_type.name)
    headers = getattr(carrier, "headers", None)
    if job_type is None and not headers:
        return None
    policy = choose_retry_policy(job_type, json.dumps(headers) if headers else None)
    return RetryOutlook(describe_policy(policy), tuple(list_delays(policy, _next_attempts(job))))


def _next_attempts(job: Any) -> list[int]:
    if not isinstance(job, Job):
        return []
    following = job.attempt if job.state == JobState.RUNNING else job.attempt + 1
    return list(islice(range(following, job.max_attempts), SHOWN_WAITS))
