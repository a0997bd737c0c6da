"""Fixtures that start PgBouncer and connect workers, or the test process itself, through it."""

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from django.db import connection, connections

from django_pgbroker.runtime.announcer import close_announcer
from tests.admin.conftest import operator
from tests.maintenance.connections import rows
from tests.pooler.bouncer import Bouncer
from tests.ports import reserved_port
from tests.scenarios.conftest import Story, story
from tests.scenarios.history import check_history
from tests.scenarios.processes import ManageProcess
from tests.worker.handlers import declare

__all__ = ["declare", "operator", "rows", "story"]

POOLED = {"TRANSACTION_POOLER": True}


@pytest.fixture
def bounce(broker_database: None, tmp_path: Path) -> Iterator[Callable[[int], Bouncer]]:
    """Yield a function that starts PgBouncer with the given pool size. It is killed at teardown."""
    started: list[Bouncer] = []
    ports = ExitStack()

    def bounce(pool_size: int) -> Bouncer:
        started.append(Bouncer(tmp_path, ports.enter_context(reserved_port()), pool_size))
        return started[-1].start()

    with ports:
        yield bounce
    for bouncer in started:
        bouncer.kill()
        print(f"--- PgBouncer\n{bouncer.log}")  # noqa: T201 - shown by pytest where a test fails


@pytest.fixture
def bouncer(bounce: Callable[[int], Bouncer]) -> Bouncer:
    """A PgBouncer with three server connections, fewer than it has clients."""
    return bounce(3)


@pytest.fixture
def start(story: Story) -> Iterator[Callable[..., ManageProcess]]:
    """Yield a function that starts a worker behind PgBouncer. Teardown kills the workers and checks job history."""
    started: list[ManageProcess] = []

    def start(bouncer: Bouncer, *arguments: str, wait: bool = True, **settings: Any) -> ManageProcess:
        process = ManageProcess(
            ("pgbroker_worker", *arguments),
            # Heartbeats wait for a server connection like any other client.
            {**POOLED, **settings},
            bouncer.database,
            {"DJANGO_SETTINGS_MODULE": "tests.pooler.settings", "POOLER_DIRECT": json.dumps(bouncer.direct)},
        )
        started.append(process)
        return process.wait_until_ready() if wait else process

    yield start
    for process in started:
        process.kill()
        print(f"--- worker {process.pid}\n{process.output}")  # noqa: T201 - shown by pytest where a test fails
    check_history(story.job_ids)


@contextmanager
def moved_behind(bouncer: Bouncer) -> Iterator[None]:
    """Route the ``default`` alias through PgBouncer in all threads of this process."""
    given = connection.settings_dict
    before = dict(given)
    connection.close()
    given.update({**bouncer.database, "NAME": given["NAME"]})
    try:
        yield
    finally:
        assert close_announcer(60)
        connections["default"].close()
        given.clear()
        given.update(before)


@pytest.fixture
def behind(bouncer: Bouncer, settings: Any) -> Iterator[Bouncer]:
    """Route this process through PgBouncer and enable TRANSACTION_POOLER."""
    settings.PGBROKER = POOLED
    with moved_behind(bouncer):
        yield bouncer
