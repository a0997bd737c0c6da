"""The public actions on jobs, such as cancel, retry and redrive. Most accept an ID, several IDs or a filter."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Unpack

from django_pgbroker.conf import get_settings
from django_pgbroker.domain import actions
from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.errors import (
    InvalidOption,
    show_value,
)
from django_pgbroker.domain.names import check_queue_name
from django_pgbroker.domain.options import resolve_priority
from django_pgbroker.domain.validation import Duration, read_duration, read_time
from django_pgbroker.operations.actions.job_selection import ActionKwargs, Selection, change_jobs, purge_jobs
from django_pgbroker.operations.actions.jobs_by_id import raise_refusal, read_job_id
from django_pgbroker.operations.enqueue.api import require_dict
from django_pgbroker.operations.handles import JobHandle

_MAX_PER_SECOND = 100_000.0


def cancel_jobs(selection: Selection, **kwargs: Unpack[ActionKwargs]) -> ActionReport:
    """Cancel jobs and return an `ActionReport`.

    Waiting jobs are cancelled immediately. Running jobs are asked to stop, as with `cancel_job()`. Jobs that cannot be
    changed, including those in queues or tenants that the user has no permission for, are listed in the report's
    `refusals`.

    All actions on jobs accept these keyword arguments:

    - `actor` (required): A Django user, whose permissions are checked, or a trusted name for the audit log.
    - `reason`: The reason to record in the audit log, up to 200 characters.
    - `source`: The origin to record in the audit log. Defaults to `"code"`.
    - `using`: The database alias. Defaults to the `DATABASE` setting.
    - `in_background`: Whether a background job applies a filter. By default, it does if more than 2,000 jobs may match.
    The report then contains only its `background_job_id`.

    Args:
        selection: A job ID, up to 10,000 job IDs, or a `JobFilter`.
        **kwargs: The keyword arguments listed above.

    Raises:
        NotPermitted: The user does not have permission for this action.
        InvalidOption: The selection or an option is invalid.
        InvalidName: A queue, job type or tenant name is invalid.
        BrokerDatabaseError: A database error occurred. Batches that were already committed stay changed.
    """
    return change_jobs(actions.CANCEL_JOB, selection, {}, **kwargs)


def run_jobs_now(selection: Selection, **kwargs: Unpack[ActionKwargs]) -> ActionReport:
    """Make scheduled jobs due immediately and return an `ActionReport`.

    Arguments and exceptions are the same as for `cancel_jobs()`.
    """
    return change_jobs(actions.RUN_JOB_NOW, selection, {}, **kwargs)


def retry_jobs(selection: Selection, **kwargs: Unpack[ActionKwargs]) -> ActionReport:
    """Retry jobs now and return an `ActionReport`.

    Scheduled jobs become due immediately. Dead, cancelled and expired jobs are redriven with their attempts reset. A
    filter selects only scheduled retries, so use `redrive_jobs()` to select dead letters with a filter. Arguments and
    exceptions are the same as for `cancel_jobs()`.
    """
    return change_jobs(actions.RETRY_JOB, selection, {}, **kwargs)


def postpone_jobs(
    selection: Selection,
    *,
    delay: Duration | None = None,
    run_at: datetime | None = None,
    **kwargs: Unpack[ActionKwargs],
) -> ActionReport:
    """Postpone pending or scheduled jobs and return an `ActionReport`.

    Pass either `delay` or `run_at`. Jobs that would expire before the new time are not changed. Exceptions are the same
    as for `cancel_jobs()`.

    Args:
        selection: A job ID, up to 10,000 job IDs, or a `JobFilter`.
        delay: The time from now until the jobs can start, as a timedelta or seconds.
        run_at: The new earliest start, as a datetime in the future.
        **kwargs: `actor` (required), `reason`, `source`, `using` and `in_background`. See `cancel_jobs()`.
    """
    if (delay is None) is (run_at is None):
        raise InvalidOption("Exactly one of delay and run_at is required.")
    if run_at is not None:
        options = {"run_at": read_time("run_at", run_at).isoformat()}
        return change_jobs(actions.POSTPONE_JOB, selection, options, **kwargs)
    return change_jobs(actions.POSTPONE_JOB, selection, {"delay_seconds": read_duration("delay", delay)}, **kwargs)


def set_job_priorities(selection: Selection, priority: int | str, **kwargs: Unpack[ActionKwargs]) -> ActionReport:
    """Change the priority of waiting jobs and return an `ActionReport`.

    Exceptions are the same as for `cancel_jobs()`.

    Args:
        selection: A job ID, up to 10,000 job IDs, or a `JobFilter`.
        priority: An integer from -100 to 100, or a name from `PRIORITY_LEVELS`.
        **kwargs: `actor` (required), `reason`, `source`, `using` and `in_background`. See `cancel_jobs()`.
    """
    number = resolve_priority(priority, get_settings().priority_levels)
    return change_jobs(actions.SET_JOB_PRIORITY, selection, {"priority": number}, **kwargs)


def move_jobs(selection: Selection, queue: str, **kwargs: Unpack[ActionKwargs]) -> ActionReport:
    """Move waiting jobs to another queue and return an `ActionReport`.

    Args:
        selection: A job ID, up to 10,000 job IDs, or a `JobFilter`.
        queue: The name of an existing queue.
        **kwargs: `actor` (required), `reason`, `source`, `using` and `in_background`. See `cancel_jobs()`.

    Raises:
        UnknownQueue: The queue does not exist. See `cancel_jobs()` for other exceptions.
    """
    return change_jobs(actions.MOVE_JOB, selection, {"queue": check_queue_name(queue)}, **kwargs)


def release_jobs(selection: Selection, **kwargs: Unpack[ActionKwargs]) -> ActionReport:
    """Release parked or blocked jobs and return an `ActionReport`.

    A parked job may be parked again if the cause still applies. A blocked job stops waiting for its dependencies. A
    filter selects only parked jobs, so pass blocked jobs by ID. Arguments and exceptions are the same as for
    `cancel_jobs()`.
    """
    return change_jobs(actions.RELEASE_JOB, selection, {}, **kwargs)


def redrive_jobs(
    selection: Selection,
    *,
    keep_attempts: bool = False,
    force: bool = False,
    per_second: float | None = None,
    **kwargs: Unpack[ActionKwargs],
) -> ActionReport:
    """Send dead letters back to their queues and return an `ActionReport`.

    Each job keeps its ID, history, completed steps and idempotency key. Its expiry and deadline are removed. Jobs that
    were cancelled because of it are restored too.

    You can also redrive cancelled and expired jobs, but they lose their completed steps. A job with unmet dependencies
    returns as blocked. It is refused if one of them has failed and is not redriven with it. Exceptions are the same as
    for `cancel_jobs()`.

    Args:
        selection: A job ID, up to 10,000 job IDs, or a `JobFilter`. A filter without `states` selects dead letters.
            Discarded jobs can only be selected by ID.
        keep_attempts: Allow one more attempt instead of resetting the attempt count.
        force: Continue work whose failure has been handled. By default, a job is refused if it would resume a run group
            that has triggered `on_failed`, and a step whose failure was handled doesn't run again.
        per_second: The maximum number of jobs that a filter redrives per second. The action then runs in the background
            unless you pass `in_background=False`.
        **kwargs: `actor` (required), `reason`, `source`, `using` and `in_background`. See `cancel_jobs()`.

    Examples:
        ```python
        redrive_jobs(JobFilter(job_type="shop.charge", error_class="GatewayTimeout"), per_second=50, actor="ops")
        ```
    """
    options: dict[str, Any] = {"keep_attempts": bool(keep_attempts)}
    if force:
        options["force"] = True
    if per_second is not None:
        options["per_second"] = _read_per_second(per_second)
    return change_jobs(actions.REDRIVE_JOB, selection, options, **kwargs)


def discard_jobs(selection: Selection, **kwargs: Unpack[ActionKwargs]) -> ActionReport:
    """Discard dead letters and return an `ActionReport`.

    Discarded jobs become cancelled and are later deleted by retention. Arguments and exceptions are the same as for
    `cancel_jobs()`.
    """
    return change_jobs(actions.DISCARD_JOB, selection, {}, **kwargs)


def purge_queue(queue: str, **kwargs: Unpack[ActionKwargs]) -> ActionReport:
    """Cancel all pending jobs in a queue and return an `ActionReport`.

    Scheduled, blocked, parked and running jobs are not affected.

    Args:
        queue: The name of the queue.
        **kwargs: `actor` (required), `reason`, `source`, `using` and `in_background`. See `cancel_jobs()`.

    Raises:
        UnknownQueue: The queue does not exist. See `cancel_jobs()` for other exceptions.
    """
    return purge_jobs(actions.PURGE_QUEUE.select(queue), **kwargs)


def edit_job(job_id: int, arguments: Mapping[str, object], **kwargs: Unpack[ActionKwargs]) -> ActionReport:
    """Replace the arguments of a waiting or dead job and return an `ActionReport`.

    If the values change, the job's saved steps and cursor are deleted, and it takes the unique or debounce key of the
    new arguments. The edit is refused if another job holds that key, if the sequence key would change, or if the job
    has called `ctx.add()`.

    Args:
        job_id: The job's ID.
        arguments: All of the handler's arguments by name. Pass `"[redacted]"` to keep a hidden value.
        **kwargs: `actor` (required), `reason`, `source` and `using`. See `cancel_jobs()`.

    Raises:
        UnknownJobType: The job type is not registered in this process, so the arguments cannot be checked.
        InvalidArguments: The arguments do not match the handler's signature.
        InvalidPayload: An argument cannot be stored as JSON, or the arguments are too large.
        NotPermitted: The user does not have permission for this action.
    """
    options = {"arguments": require_dict(arguments)}
    return change_jobs(actions.EDIT_JOB, read_job_id(job_id), options, **kwargs)


def edit_unchanged_job(
    job_id: int, arguments: Mapping[str, object], stored: Mapping[str, object], **kwargs: Unpack[ActionKwargs]
) -> ActionReport:
    """Like ``edit_job()``, but only if the job still has these ``stored`` arguments once it is locked."""
    options = {"arguments": require_dict(arguments), "replaces": stored}
    return change_jobs(actions.EDIT_JOB, read_job_id(job_id), options, **kwargs)


def clone_job(
    job_id: int,
    *,
    queue: str | None = None,
    priority: int | str | None = None,
    arguments: Mapping[str, object] | None = None,
    **kwargs: Unpack[ActionKwargs],
) -> JobHandle:
    """Enqueue a copy of a job in any state and return the handle of the copy, which is due immediately.

    The copy of a Celery task has a new task ID, and is in no chain, group or chord.

    Args:
        job_id: The ID of the original job.
        queue: The queue of the copy. Defaults to the original's.
        priority: The priority of the copy. Defaults to the original's.
        arguments: All of the handler's arguments by name, checked as in `edit_job()`. Defaults to the original's.
        **kwargs: `actor` (required), `reason`, `source` and `using`. See `cancel_jobs()`.

    Raises:
        JobNotFound: The job does not exist.
        UnknownQueue: The queue does not exist.
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred. Nothing was changed.
    """
    options: dict[str, Any] = {} if arguments is None else {"arguments": require_dict(arguments)}
    if queue is not None:
        options["queue"] = check_queue_name(queue)
    if priority is not None:
        options["priority"] = resolve_priority(priority, get_settings().priority_levels)
    report = change_jobs(actions.CLONE_JOB, read_job_id(job_id), options, **kwargs)
    raise_refusal(report)
    using = kwargs.get("using") or ""
    # The clone of a forwarded job is in another database, which its ID identifies.
    return JobHandle(report.created[0], "" if using in get_settings().databases else using)


def _read_per_second(per_second: float) -> float:
    if isinstance(per_second, bool) or not isinstance(per_second, int | float) or not 0 < per_second <= _MAX_PER_SECOND:
        raise InvalidOption(
            f"per_second must be greater than 0 and at most {_MAX_PER_SECOND:,.0f}, got {show_value(per_second)}."
        )
    return float(per_second)
