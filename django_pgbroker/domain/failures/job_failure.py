"""What the hooks of a job type are told of an attempt that came to nothing. Made by workers and the reclaimer."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from django_pgbroker.domain.records import ErrorRecord
from django_pgbroker.domain.states import JobState, Outcome


@dataclass(frozen=True, slots=True)
class JobFailure:
    """Details of an unsuccessful attempt, passed to the `on_failure`, `on_dead` and `on_lost` hooks of `@job`.

    Attributes:
        job_id: The job's ID.
        job_type: The name of the job type.
        queue: The name of the queue.
        tenant: The name of the tenant.
        attempt: The attempt number, starting at 1.
        outcome: How the attempt finished. `outcome.label` is a string such as `"failed"` or `"timed_out"`.
        next_state: The job's new state. In `on_lost`, this state was not applied.
        reason: The reason recorded in the job's history.
        error: The exception's `error_class`, `message`, `traceback` and `fingerprint`, if there was one.
        delay_seconds: The delay before the next attempt.
        run_seconds: How long the handler ran, or `None` if unknown.
        arguments: The job's arguments by name, or `None` if the job was reclaimed from its worker.
    """

    job_id: int
    job_type: str
    queue: str
    tenant: str
    attempt: int
    outcome: Outcome
    next_state: JobState
    reason: str | None
    error: ErrorRecord | None
    delay_seconds: float
    run_seconds: float | None
    arguments: Mapping[str, Any] | None
