"""Fixtures for the operations tests: an observer connection, extra database aliases and job types."""

from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
from django.db import connection, connections

from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.connections import open_connection
from operations import jobs
from tests.maintenance.connections import gateway, notified_queues, other_gateway, rows

__all__ = ["gateway", "notified_queues", "other_gateway", "rows"]


@pytest.fixture(autouse=True)
def long_lock_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a slow machine from causing lock timeouts. Tests of a lock timeout set a short one themselves."""
    monkeypatch.setattr("django_pgbroker.operations.actions.job_batch._LOCK_TIMEOUT_MILLISECONDS", 30_000)
    for module in ("group_actions", "group_closing", "group_members"):
        monkeypatch.setattr(f"django_pgbroker.operations.workflows.{module}.LOCK_TIMEOUT_MILLISECONDS", 30_000)
    monkeypatch.setattr("django_pgbroker.operations.workflows.run_group_handle.SEAL_TIMEOUT_MILLISECONDS", 30_000)
    for module in ("changes", "sync"):
        monkeypatch.setattr(f"django_pgbroker.operations.schedules.{module}.LOCK_TIMEOUT_MILLISECONDS", 30_000)


@pytest.fixture(autouse=True)
def known_job_types() -> Iterator[None]:
    for job_type in jobs.JOB_TYPES:
        registry.register(job_type)
    yield
    for job_type in jobs.JOB_TYPES:
        for name in (job_type.name, *job_type.aliases):
            registry.forget(name)


class Observer:
    """A separate connection, which sees only committed rows."""

    def __init__(self, own_connection: psycopg.Connection[tuple[Any, ...]]) -> None:
        self.connection = own_connection

    def job_ids(self) -> list[int]:
        return [row[0] for row in self.connection.execute("select id from pgbroker.job order by id").fetchall()]

    def value(self, query: str) -> Any:
        row = self.connection.execute(query).fetchone()
        return row and row[0]


@pytest.fixture
def observer(broker_database: None) -> Iterator[Observer]:
    connection.ensure_connection()
    with open_connection("default", "observer", lock_timeout="5s") as own_connection:
        yield Observer(own_connection)


@pytest.fixture
def second_alias(broker_database: None) -> Iterator[str]:
    """A second alias for the test database, with its own connection."""
    connection.ensure_connection()
    yield from add_alias("second")


@pytest.fixture
def unmigrated_alias(broker_database: None) -> Iterator[str]:
    """An alias for a database on the same server that has no django_pgbroker tables."""
    connection.ensure_connection()
    yield from add_alias("unmigrated", NAME="postgres")


@pytest.fixture
def sqlite_alias() -> Iterator[str]:
    # Clear any PostgreSQL options that came from DATABASE_URL.
    yield from add_alias("lite", ENGINE="django.db.backends.sqlite3", NAME=":memory:", OPTIONS={})


def add_alias(alias: str, **changes: Any) -> Iterator[str]:
    connections.settings[alias] = {**connections["default"].settings_dict, **changes}
    try:
        # Django's test case doesn't let an unknown alias connect implicitly.
        connections[alias].connect()
        yield alias
    finally:
        connections[alias].close()
        del connections[alias]
        del connections.settings[alias]
