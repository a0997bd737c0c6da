"""Read a job's state, result, progress and history by its ID. Inside ``tenant()``, other tenants' jobs aren't found."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.batches import split_keys
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.tenancy import active_scope, is_visible


@dataclass(frozen=True)
class FoundJob:
    """The state and result of a job.

    Args:
        result: JSON text, or ``None`` if no result is stored.
        reason: Why the job was cancelled, expired or became a dead letter, or why its result wasn't stored.
    """

    state: JobState
    job_type: str
    result: str | None
    reason: str | None
    error_class: str | None
    error_message: str | None


def find_job(gateway: CallerGateway, job_id: int, *, with_large_result: bool = True) -> FoundJob | None:
    """Return a live or archived job, or ``None``. It is one statement, so a job that finishes isn't missed."""
    for state, *rest, tenant in gateway.fetch("find_job" if with_large_result else "find_job_state", {"id": job_id}):
        if is_visible(tenant):
            return FoundJob(JobState(state), *rest)
    return None


def split_jobs(gateway: CallerGateway, ids: Sequence[int]) -> Iterator[list[int]]:
    """Yield the IDs in their order, in batches by the size of the jobs' arguments."""
    sizes: dict[int, int] = (
        dict(gateway.fetch("measure_arguments", {"ids": array_of_integers(ids)})) if len(ids) > 1 else {}
    )
    return split_keys((job_id, sizes.get(job_id, 0)) for job_id in ids)


class JobSummary(NamedTuple):
    id: int
    state: JobState
    created_at: datetime
    job_type: str
    tenant: str


def find_job_summaries(gateway: CallerGateway, ids: Iterable[int]) -> list[JobSummary]:
    rows = gateway.fetch("find_job_summaries", {"ids": array_of_integers(ids)})
    found = (JobSummary(job_id, JobState(state), *rest) for job_id, state, *rest in rows)
    return [job for job in found if is_visible(job.tenant)]


def keep_visible(gateway: CallerGateway, ids: Collection[int]) -> Collection[int]:
    """Leave out the IDs that no active tenant has. Without an active tenant, this runs no query."""
    return [job.id for job in find_job_summaries(gateway, ids)] if active_scope.get().names else ids


def find_progress(gateway: CallerGateway, job_id: int) -> Progress | None:
    """Return the last saved progress of a job."""
    if not keep_visible(gateway, [job_id]):
        return None
    return next((Progress(*row) for row in gateway.fetch("find_job_progress", {"id": job_id})), None)


def inspect_visibility(gateway: CallerGateway, job_id: int) -> tuple[bool, str]:
    """Return whether the current transaction has written the job, and its isolation level."""
    if not gateway.is_in_transaction:
        return False, "read committed"
    [(is_uncommitted, isolation)] = gateway.fetch("inspect_job_visibility", {"id": job_id})
    return is_uncommitted, isolation


def find_transaction_id(gateway: CallerGateway) -> str | None:
    transaction_id: str | None = gateway.fetch("find_transaction_id")[0][0]
    return transaction_id


def find_transaction_status(gateway: CallerGateway, transaction_id: str) -> str | None:
    status: str | None = gateway.fetch("find_transaction_status", {"id": transaction_id})[0][0]
    return status


class Run(NamedTuple):
    """One claim of a job. ``outcome`` is ``None`` while it runs."""

    worker_id: int | None
    leased_at: datetime
    outcome: Outcome | None = None
    error_class: str | None = None
    traceback: str | None = None


class JobHistory(NamedTuple):
    """A live or finished job. ``runs`` lists the oldest first. ``arguments`` and ``headers`` are JSON text."""

    id: int
    runs: list[Run]
    state: JobState
    job_type: str
    created_at: datetime
    finished_at: datetime | None
    reason: str | None
    version: int
    arguments: str
    headers: str | None
    correlation_id: str | None


def find_job_history(gateway: CallerGateway, job_id: int) -> JobHistory | None:
    rows = gateway.fetch("find_job_history", {"id": job_id}) if keep_visible(gateway, [job_id]) else []
    if not rows:
        return None
    runs = [
        Run(worker_id, leased_at, Outcome(outcome), error_class, traceback)
        for *_, worker_id, leased_at, outcome, error_class, traceback in rows
        if outcome is not None
    ]
    state, *columns, worker_id, leased_at = rows[0][: -len(Run._fields)]
    if state == JobState.RUNNING:
        runs.append(Run(worker_id, leased_at))
    return JobHistory(job_id, runs, JobState(state), *columns)


def find_enqueue_time(gateway: CallerGateway, job_id: int) -> datetime | None:
    rows = gateway.fetch("find_enqueue_time", {"id": job_id})
    return rows[0][0] if rows else None


def find_job_identity(gateway: Gateway, job_id: int) -> JobIdentity:
    rows = gateway.fetch("find_job_identity", {"id": job_id})
    return JobIdentity._make(rows[0]) if rows else JobIdentity.unknown(job_id)


def find_job_age(gateway: CallerGateway, job_id: int) -> float:
    """Return the seconds since a live job was enqueued, or 0 if it has finished."""
    rows = gateway.fetch("find_job_age", {"id": job_id})
    return float(rows[0][0]) if rows else 0.0
