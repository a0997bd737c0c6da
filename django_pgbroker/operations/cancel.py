"""Cancel one job. A waiting job is cancelled immediately, and a running job is asked to stop."""

from enum import Enum

from django_pgbroker.domain import actions
from django_pgbroker.operations.actors import Acting
from django_pgbroker.operations.named_changes import change_job, raise_refusal


class CancelResult(Enum):
    """The result of `cancel_job()`.

    Attributes:
        CANCELLED: The job was not running and is now cancelled.
        REQUESTED: The job is running and its handler has been asked to stop. The job will be cancelled regardless of
            how the handler finishes.
    """

    CANCELLED = "cancelled"
    REQUESTED = "requested"


def cancel_job(
    job_id: int, *, actor: Acting, reason: str | None = None, source: str = "code", using: str | None = None
) -> CancelResult:
    """Cancel a job and return whether it was cancelled immediately or asked to stop.

    The change is part of your current transaction, if there is one. After the commit, a running job's worker is
    notified immediately, or at its next heartbeat if it does not use `LISTEN`. `ctx.should_stop()` then returns `True`.
    An async handler is cancelled. In a thread, the current SQL statement is cancelled and `JobStopped` is raised if the
    handler keeps running. After `STOP_GRACE_SECONDS`, the handler is abandoned.

    Cancelling a running job a second time has no effect and keeps the first reason.

    Args:
        job_id: The job's ID.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the job's database.

    Raises:
        JobFinished: The job has already finished.
        JobNotFound: The job does not exist.
        NotPermitted: The user does not have permission for this action.
        InvalidOption: An argument is invalid.
        BrokerDatabaseError: A database error occurred. Nothing was changed.

    Examples:
        ```python
        cancel_job(job_id, actor=request.user, reason="Order withdrawn")
        ```
    """
    report = change_job(actions.CANCEL_JOB, job_id, actor=actor, reason=reason, source=source, using=using)
    raise_refusal(report)
    return CancelResult.REQUESTED if report.requested else CancelResult.CANCELLED
