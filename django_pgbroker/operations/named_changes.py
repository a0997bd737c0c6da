"""Apply an action to jobs that are selected by ID."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from itertools import batched, islice

from django.db import DatabaseError, InterfaceError

from django_pgbroker.domain.action import Action
from django_pgbroker.domain.errors import (
    InvalidOption,
    JobFinished,
    JobNotFound,
    NotPermitted,
    VerbRefused,
    show_value,
)
from django_pgbroker.domain.options import MAX_ID, read_whole
from django_pgbroker.domain.verb_report import RefusalKind, VerbReport
from django_pgbroker.operations.actors import Acting, read_actor
from django_pgbroker.operations.job_batch import BATCH, JobChange
from django_pgbroker.operations.permissions import require
from django_pgbroker.operations.routed_actions import perform_by_id
from django_pgbroker.store.errors import wrap_database_error

#: Larger selections need a filter.
MAX_IDS = 10_000


def change_job(
    action: Action, job_id: int, *, actor: Acting, reason: str | None, source: str, using: str | None
) -> VerbReport:
    """Apply an action without options to one job. See ``cancel_jobs()`` for the arguments and exceptions."""
    requester = read_actor(actor, source, reason)
    require(requester, action)
    with wrapping_errors(action):
        return perform_by_id(
            action,
            [read_job_id(job_id)],
            using,
            lambda gateway, ids: change_named(JobChange(action, {}, requester, gateway), ids),
        )


def raise_refusal(report: VerbReport) -> None:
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
            raise NotPermitted(f"Job {refusal.job_id} was not changed: {refusal.why}.")
        case RefusalKind.FINISHED:
            raise JobFinished(f"Job {refusal.job_id} was not changed: {refusal.why}.")
    raise VerbRefused(f"Job {refusal.job_id} was not changed: {refusal.why}.")


def change_named(change: JobChange, ids: Iterable[int]) -> VerbReport:
    """Apply a change to the jobs in batches. After an error, earlier batches stay committed."""
    report = VerbReport(change.action.name)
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
    return read_whole("job_id", job_id, 1, MAX_ID)


@contextmanager
def wrapping_errors(action: Action) -> Iterator[None]:
    """Convert database errors to a ``BrokerDatabaseError`` that names the action."""
    try:
        yield
    except (DatabaseError, InterfaceError) as error:
        raise wrap_database_error(error, f"perform the action {action.name}") from error
