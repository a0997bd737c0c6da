"""Apply an action to jobs that are selected by ID, in whichever databases they are. Includes ``cancel_job()``."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager
from enum import Enum
from itertools import batched, islice

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action_report import ActionReport, RefusalKind
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import CANCEL_JOB
from django_pgbroker.domain.errors import (
    ActionRefused,
    InvalidOption,
    JobFinished,
    JobNotFound,
    NotPermitted,
    show_value,
)
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import MAX_ID, read_integer
from django_pgbroker.operations.actions.job_batch import BATCH, JobChange
from django_pgbroker.operations.actions.permissions import require
from django_pgbroker.operations.actors import ActorLike, read_actor
from django_pgbroker.operations.databases import alias_for_id, open_caller_gateway
from django_pgbroker.operations.enqueue.forwarded_jobs import find_forwarding_job
from django_pgbroker.operations.enqueue.pipeline import store_as_tenants
from django_pgbroker.store.errors import wrapping_database_errors
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_queries import find_job_summaries

type Perform = Callable[[CallerGateway, list[int]], ActionReport]

#: The maximum number of IDs in a selection. Larger selections need a filter.
MAX_IDS = 10_000


def perform_by_id(action: Action, ids: list[int], using: str | None, perform: Perform) -> ActionReport:
    """Call ``perform`` for each database. A completed forwarding job is replaced by the job that it created."""
    settings = get_settings()
    if not settings.has_several_databases:
        return perform(open_caller_gateway(using or settings.database), ids)
    ids_by_alias, forwarded = defaultdict(set), defaultdict(list)
    for job_id in ids:
        ids_by_alias[alias_for_id(job_id, using)].add(job_id)
    report = ActionReport(action.name)
    for alias, local_ids in ids_by_alias.items():
        gateway = open_caller_gateway(alias)
        for job in find_job_summaries(gateway, local_ids):
            if not forwarding_target(job.job_type):
                continue
            if job.state is JobState.COMPLETED:
                if (forwarding := find_forwarding_job(gateway, job.id)) and (real_id := forwarding.find_real_id()):
                    forwarded[forwarding.target].append(real_id)
                    local_ids.remove(job.id)
            elif action == CANCEL_JOB:
                report += _cancel_in_transit(gateway, job.id, perform)
                local_ids.remove(job.id)
        if local_ids:
            report += perform(gateway, sorted(local_ids))
    for alias, real_ids in forwarded.items():
        report += perform_by_id(action, real_ids, alias, perform)
    return report


def _cancel_in_transit(gateway: CallerGateway, job_id: int, cancel: Perform) -> ActionReport:
    """Cancel a forwarding job, and the real job if a worker has created it or still could."""
    report = cancel(gateway, [job_id])
    forwarding = find_forwarding_job(gateway, job_id)
    if forwarding is None or not forwarding.history.runs:
        return report
    target = open_caller_gateway(forwarding.target)
    with target.all_or_nothing(read_committed=True):
        real_id = forwarding.find_real_id()
        if real_id is None and not report.refusals:
            # Take the delivery key with a job that is cancelled before any worker can see it.
            job = forwarding.unwrap()
            [real_id] = store_as_tenants([job._replace(keys=job.keys[:1], ignores_quotas=True)]).ids
        return report if real_id is None else cancel(target, [real_id])


def raise_refusal(report: ActionReport) -> None:
    """Raise the exception that corresponds to the refusal in a report on one job, if there is a refusal."""
    if not report.refusals:
        return
    [refusal] = report.refusals
    match refusal.kind:
        case RefusalKind.NOT_FOUND:
            raise JobNotFound(
                f"Job {refusal.job_id} does not exist. It was never committed or has been deleted by retention."
            )
        case RefusalKind.NOT_PERMITTED:
            raise NotPermitted(f"Job {refusal.job_id} was not changed: {refusal.reason}.")
        case RefusalKind.FINISHED:
            raise JobFinished(f"Job {refusal.job_id} was not changed: {refusal.reason}.")
    raise ActionRefused(f"Job {refusal.job_id} was not changed: {refusal.reason}.")


def change_in_batches(change: JobChange, ids: Iterable[int]) -> ActionReport:
    """Apply a change to the jobs in batches. After an error, earlier batches stay committed."""
    report = ActionReport(change.action.name)
    for batch in batched(ids, BATCH):
        report += change.change_by_id(batch)
    return report


def read_ids(selection: int | Iterable[int]) -> list[int]:
    """Validate a selection of up to ``MAX_IDS`` IDs, and return them sorted and without duplicates."""
    if isinstance(selection, str | bytes | Mapping) or not isinstance(selection, int | Iterable):
        raise InvalidOption(f"Select jobs with an ID, a list of IDs or a JobFilter, got {show_value(selection)}.")
    ids = [selection] if isinstance(selection, int) else list(islice(selection, MAX_IDS + 1))
    if len(ids) > MAX_IDS:
        raise InvalidOption(f"At most {MAX_IDS:,} job IDs are allowed. Use a JobFilter to select more jobs.")
    return sorted({read_job_id(job_id) for job_id in ids})


def read_job_id(job_id: object) -> int:
    return read_integer("job_id", job_id, 1, MAX_ID)


def wrapping_errors(action: Action) -> AbstractContextManager[None]:
    """Convert database errors to a ``BrokerDatabaseError`` that names the action."""
    return wrapping_database_errors(f"perform the action {action.name}")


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
    job_id: int, *, actor: ActorLike, reason: str | None = None, source: str = "code", using: str | None = None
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
    requester = read_actor(actor, source, reason)
    require(requester, CANCEL_JOB)

    def cancel(gateway: CallerGateway, ids: list[int]) -> ActionReport:
        return change_in_batches(JobChange(CANCEL_JOB, {}, requester, gateway), ids)

    with wrapping_errors(CANCEL_JOB):
        report = perform_by_id(CANCEL_JOB, [read_job_id(job_id)], using, cancel)
    raise_refusal(report)
    return CancelResult.REQUESTED if report.requested else CancelResult.CANCELLED
