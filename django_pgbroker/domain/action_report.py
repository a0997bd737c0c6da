"""The result of an action on jobs: how many were changed, and why the others were not."""

from dataclasses import dataclass
from enum import Enum

#: A report lists at most this many IDs and refusals. Its counts include all of them.
MAX_NAMED = 1_000


class RefusalKind(Enum):
    """The reason an action did not change a job.

    Attributes:
        NOT_FOUND: The job does not exist.
        FINISHED: The job has finished in a state that the action does not apply to.
        WRONG_STATE: The job is waiting or running in a state that the action does not apply to.
        NOT_PERMITTED: The user does not have permission for the job's queue or tenant.
        UNCHANGED: There was nothing to change, or the change would have no effect.
    """

    NOT_FOUND = "not found"
    FINISHED = "finished"
    WRONG_STATE = "wrong state"
    NOT_PERMITTED = "not permitted"
    UNCHANGED = "unchanged"


@dataclass(frozen=True, slots=True)
class Refusal:
    """A job that an action did not change.

    Attributes:
        job_id: The job's ID.
        kind: The reason, for use in code.
        reason: The reason as a short description, for display.
    """

    job_id: int
    kind: RefusalKind
    reason: str


@dataclass(frozen=True, slots=True)
class ActionReport:
    """The result of an action on jobs, such as `cancel_jobs()`.

    Attributes:
        action: The action's name, such as `"job.cancel"`.
        changed: The number of jobs changed.
        requested: The number of running jobs that were asked to stop. Only set when cancelling.
        ids: The IDs of the first 1,000 changed jobs.
        created: The IDs of new jobs. Only set when cloning.
        refused: The number of selected jobs that were not changed.
        refusals: Details of the first 1,000 jobs that were not changed.
        background_job_id: The ID of the job that performs the action, if it runs in the background.
        blocked_reason: Why the background job cannot start now, or an empty string if it can.
    """

    action: str
    changed: int = 0
    requested: int = 0
    ids: tuple[int, ...] = ()
    created: tuple[int, ...] = ()
    refused: int = 0
    refusals: tuple[Refusal, ...] = ()
    background_job_id: int | None = None
    blocked_reason: str = ""

    def __add__(self, other: "ActionReport") -> "ActionReport":
        """Combine two reports."""
        return ActionReport(
            self.action,
            self.changed + other.changed,
            self.requested + other.requested,
            (self.ids + other.ids)[:MAX_NAMED],
            (self.created + other.created)[:MAX_NAMED],
            self.refused + other.refused,
            (self.refusals + other.refusals)[:MAX_NAMED],
            self.background_job_id or other.background_job_id,
            self.blocked_reason or other.blocked_reason,
        )
