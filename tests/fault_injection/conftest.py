"""Drill harnesses for the test database and for a private server that tests can stop."""

from collections.abc import Iterator

import pytest
from django.db import connection

from tests.dev_environment.clones import Clone
from tests.fault_injection.harness import DrillHarness
from tests.worker_processes.processes import database_of_this_run


@pytest.fixture
def harness(broker_database: None) -> Iterator[DrillHarness]:
    made = DrillHarness(database_of_this_run())
    yield made
    made.end()
    made.show()
    with connection.cursor() as cursor:
        cursor.execute("drop table effect, gate")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Clone]:
    clone = Clone(tmp_path_factory.mktemp("drills") / "server")
    clone.attach()
    yield clone
    clone.remove()


@pytest.fixture
def server_harness(server: Clone) -> Iterator[DrillHarness]:
    """A harness with a freshly migrated database on the private server."""
    database = {
        "ENGINE": "django.db.backends.postgresql", "NAME": "pgbroker", "USER": "postgres",
        "HOST": str(server.place.sockets), "PORT": "5432",
    }  # fmt: skip
    made = DrillHarness(database)
    made.run("drop schema if exists pgbroker cascade; drop table if exists django_migrations")
    made.run("truncate effect, gate")
    migrate = made.start("migrate", "django_pgbroker", "--verbosity", "0")
    assert migrate.wait(60) == 0, migrate.output
    made.processes.clear()
    yield made
    made.end()
    made.show()
