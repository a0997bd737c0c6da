"""Fixtures for worker processes and the tables that their handlers use, with a history check after each test."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest
from django.db import connection

from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.job_types import DeclaredJob, Producer
from tests.maintenance.connections import gateway, rows
from tests.maintenance.rows import Rows
from tests.worker_processes.executor_jobs import executor_jobs
from tests.worker_processes.history import check_history
from tests.worker_processes.processes import ManageProcess, database_of_this_run

__all__ = ["executor_jobs", "gateway", "rows"]

TABLES = """
create table effect (
    id bigint generated always as identity primary key, at timestamptz not null default clock_timestamp(),
    job_id bigint not null, lease_token bigint not null, process_id int not null, what text not null
);
create table gate (name text primary key);
"""


class JobTracker:
    """Tracks a scenario's jobs and their recorded effects, and opens the gates that handlers wait at."""

    def __init__(self, rows: Rows) -> None:
        self._rows = rows
        self.job_ids: list[int] = []

    def enqueue(self, job: Producer | DeclaredJob[..., Any], **arguments: Any) -> JobHandle:
        handle = job.enqueue(**arguments)
        self.job_ids.append(handle.id)
        return handle

    def open(self, gate: str) -> None:
        self._rows.run("insert into gate values (%s) on conflict do nothing", gate)

    def count(self, what: str, job_id: int | None = None) -> int:
        """Return how many times handlers recorded this effect."""
        return int(
            self._rows.one(
                "select count(*) from effect where what = %s and job_id = coalesce(%s::bigint, job_id)", what, job_id
            )
        )


@pytest.fixture
def tracker(broker_database: None, rows: Rows) -> Iterator[JobTracker]:
    with connection.cursor() as cursor:
        cursor.execute(TABLES)
    yield JobTracker(rows)
    with connection.cursor() as cursor:
        cursor.execute("drop table effect, gate")


@pytest.fixture
def start(tracker: JobTracker) -> Iterator[Callable[..., ManageProcess]]:
    """Return a function that starts workers. After the test, kill them and check every job's history."""
    started: list[ManageProcess] = []

    def start(*arguments: str, settings: dict[str, Any] | None = None, wait: bool = True) -> ManageProcess:
        process = ManageProcess(("pgbroker_worker", *arguments), settings or {}, database_of_this_run())
        started.append(process)
        return process.wait_until_ready() if wait else process

    yield start
    for process in started:
        process.kill()
        if process.output:
            print(f"--- worker {process.pid}\n{process.output}")  # noqa: T201 - shown by pytest where a test fails
    check_history(tracker.job_ids)
