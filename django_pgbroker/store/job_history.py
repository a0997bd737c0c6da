"""Read one job together with its executions."""

from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.gateway import CallerGateway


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
    rows = gateway.fetch("find_job_history", {"id": job_id})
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
