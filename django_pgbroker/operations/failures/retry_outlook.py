"""What the retry policy of one job will do. For ``pgbroker_jobs show`` and the page of a job."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import islice
from typing import Any

from django_pgbroker.domain.failures.error_classes import spell_error_name
from django_pgbroker.domain.failures.retry_by_error import Computed, walk_choices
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
        waits_by_error: what holds instead for the classes that a ``ByError`` names; none where a function reads the
            error.
    """

    policy: str
    waits: tuple[DelayBounds, ...]
    waits_by_error: Mapping[str, list[DelayBounds]]

    @property
    def next_waits(self) -> str:
        """The waits in words."""
        if not (self.waits and self.waits_by_error):
            return describe_delays(self.waits)
        cases = {**self.waits_by_error, "any other failure": list(self.waits)}
        return "; ".join(
            f"after {name}, {describe_delays(waits) or 'computed by its function'}" for name, waits in cases.items()
        )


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
    attempts = _next_attempts(job)
    by_error = {
        spell_error_name(name): [] if isinstance(each, Computed) and each.takes_error else list_delays(each, attempts)
        for name, each in walk_choices(policy)
    }
    return RetryOutlook(describe_policy(policy), tuple(list_delays(policy, attempts)), by_error)


def _next_attempts(job: Any) -> list[int]:
    if not isinstance(job, Job):
        return []
    following = job.attempt if job.state == JobState.RUNNING else job.attempt + 1
    return list(islice(range(following, job.max_attempts), SHOWN_WAITS))
