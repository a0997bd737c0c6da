"""Fixtures for the store tests: connections, row builders, and a database clock that can pause or move."""

from collections.abc import Callable, Iterator

import pytest

from django_pgbroker.registry import JobType
from django_pgbroker.runtime.clocks import DatabaseClock
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.worker.handlers.link import Directory
from django_pgbroker.worker.options import QueueShare, WorkerOptions
from django_pgbroker.worker.session import Session
from tests.maintenance.connections import gateway, other_gateway, rows
from tests.maintenance.rows import Rows
from tests.store.jobs import JobRows
from tests.store.statement_gate import StatementGate

__all__ = ["gateway", "other_gateway", "rows"]


@pytest.fixture
def job_rows(rows: Rows) -> JobRows:
    """A helper that creates and reads jobs of one queue and job type."""
    return JobRows(rows)


@pytest.fixture
def gate(rows: Rows) -> Iterator[StatementGate]:
    """A helper that pauses a statement after it has taken its snapshot."""
    made = StatementGate(rows)
    yield made
    made.remove()


@pytest.fixture
def move_clock(rows: Rows) -> Iterator[Callable[..., None]]:
    """Yield a function that shifts ``pgbroker.clock()`` by an interval, and optionally freezes it."""
    original = rows.one("select pg_get_functiondef('pgbroker.clock()'::regprocedure)")

    started_at = rows.one("select now()")

    def move(interval: str, *, stands_still: bool = False) -> None:
        base = f"timestamptz '{started_at}'" if stands_still else "statement_timestamp()"
        rows.run(
            "create or replace function pgbroker.clock() returns timestamptz language sql stable parallel safe "
            f"as $$ select {base} + interval '{interval}' $$"
        )

    yield move
    rows.run(original)


@pytest.fixture
def gateways(broker_database: None) -> Iterator[list[Gateway]]:
    """Four separate connections, to simulate concurrent processes."""
    opened = [open_gateway("default", f"test process {number}") for number in range(4)]
    yield opened
    for each in opened:
        each.connection.close()


@pytest.fixture
def session(rows: Rows) -> Iterator[Session]:
    """A connected worker session."""
    name = "test worker"
    options = WorkerOptions(queues=(QueueShare("default"),), name=name)
    gateway = open_gateway("default", f"worker {name}")
    made = Session(options, gateway, rows.worker(), Directory({rows.job_type(): job_type}, {}), [], DatabaseClock())
    yield made
    made.close()


def send_receipt(order_id: int) -> None:
    """The handler of the test job type. These tests never run it."""


job_type = JobType("shop.send_receipt", send_receipt)
