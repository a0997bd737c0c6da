"""What the hooks of a job type are told of an attempt that came to nothing. Made by workers and the reclaimer."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from django_pgbroker.domain.records import ErrorRecord
from django_pgbroker.domain.states import JobState, Outcome


@dataclass(frozen=True, slots=True)
class JobFailure:
    """How one attempt of a job came to nothing.

    Args:
        job_id, job_type, queue, attempt: of the job.
        tenant: None where the reclaimer tells.
        outcome: of the attempt.
        next_state: where the verdict sends the job; where it was refused nothing has moved.
        reason: as in the history.
        error: what is kept of the exception, if there was one.
        delay_seconds: until the next attempt.
        run_seconds: how long the handler ran; None where nobody knows.
        arguments: of the job, by name; None where the reclaimer tells.
    """

    job_id: int
    job_type: str
    queue: str
    tenant: str | None
    attempt: int
    outcome: Outcome
    next_state: JobState
    reason: str | None
    error: ErrorRecord | None
    delay_seconds: float
    run_seconds: float | None
    arguments: Mapping[str, Any] | None
