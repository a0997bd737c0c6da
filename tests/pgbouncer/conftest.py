"""Fixtures that start PgBouncer and connect workers, or the test process itself, through it."""

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from django.db import connection, connections

from django_pgbroker.runtime.db import poolers
from django_pgbroker.runtime.db.notifier import close_notifier
from tests.admin.conftest import operator
from tests.maintenance.connections import rows
from tests.pgbouncer.pgbouncer import PgBouncer
from tests.ports import reserved_port
from tests.worker.handlers import declare
from tests.worker_processes.conftest import JobTracker, tracker
from tests.worker_processes.history import check_history
from tests.worker_processes.processes import ManageProcess

__all__ = ["declare", "operator", "rows", "tracker"]

POOLED = {"TRANSACTION_POOLER": True}


@pytest.fixture
def start_bouncer(broker_database: None, tmp_path: Path) -> Iterator[Callable[..., PgBouncer]]:
    """Yield a function that starts PgBouncer with the given pool size. It is killed at teardown."""
    started: list[PgBouncer] = []
    ports = ExitStack()

    def start_bouncer(pool_size: int, **options: Any) -> PgBouncer:
        poolers._found.clear()  # An earlier test's pooler may have had the same port.
        (folder := tmp_path / f"pgbouncer{len(started)}").mkdir()
        started.append(PgBouncer(folder, ports.enter_context(reserved_port()), pool_size, **options))
        return started[-1].start()

    with ports:
        yield start_bouncer
    for bouncer in started:
        bouncer.kill()
        print(f"--- PgBouncer\n{bouncer.log}")  # noqa: T201 - shown by pytest where a test fails


@pytest.fixture
def bouncer(start_bouncer: Callable[[int], PgBouncer]) -> PgBouncer:
    """A PgBouncer with three server connections, fewer than it has clients."""
    return start_bouncer(3)


@pytest.fixture
def start(tracker: JobTracker) -> Iterator[Callable[..., ManageProcess]]:
    """Yield a function that starts a worker behind PgBouncer. Teardown kills the workers and checks job history."""
    started: list[ManageProcess] = []

    def start(bouncer: PgBouncer, *arguments: str, wait: bool = True, **settings: Any) -> ManageProcess:
        process = ManageProcess(
            ("pgbroker_worker", *arguments),
            # Heartbeats wait for a server connection like any other client.
            {**POOLED, **settings},
            bouncer.database,
            {"DJANGO_SETTINGS_MODULE": "tests.pgbouncer.settings", "POOLER_DIRECT": json.dumps(bouncer.direct)},
        )
        started.append(process)
        return process.wait_until_ready() if wait else process

    yield start
    for process in started:
        process.kill()
        print(f"--- worker {process.pid}\n{process.output}")  # noqa: T201 - shown by pytest where a test fails
    check_history(tracker.job_ids)


@contextmanager
def routed_through(bouncer: PgBouncer) -> Iterator[None]:
    """Route the ``default`` alias through PgBouncer in all threads of this process."""
    given = connection.settings_dict
    before = dict(given)
    connection.close()
    given.update({**bouncer.database, "NAME": given["NAME"]})
    try:
        yield
    finally:
        assert close_notifier(60)
        connections["default"].close()
        given.clear()
        given.update(before)


@pytest.fixture
def behind_pooler(bouncer: PgBouncer, settings: Any) -> Iterator[PgBouncer]:
    """Route this process through PgBouncer and enable TRANSACTION_POOLER."""
    settings.PGBROKER = POOLED
    with routed_through(bouncer):
        yield bouncer
