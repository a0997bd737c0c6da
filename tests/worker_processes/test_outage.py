"""A private PostgreSQL server stops and restarts while workers are connected (B051)."""

import signal
from collections.abc import Iterator

import psycopg
import pytest

from tests.dev_environment.clones import Clone
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import ManageProcess

pytestmark = pytest.mark.slow

#: Enqueues one job and prints its ID.
ENQUEUE = "from django_pgbroker import enqueue; print('job', enqueue('scenario.hopeless', {'left': 0}).id)"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Clone]:
    clone = Clone(tmp_path_factory.mktemp("outage") / "server")
    clone.attach()
    migrate = ManageProcess(("migrate", "--verbosity", "0"), {}, database_of(clone))
    assert migrate.wait(60) == 0, migrate.output
    yield clone
    clone.remove()


def database_of(server):
    return {
        "ENGINE": "django.db.backends.postgresql", "NAME": "pgbroker", "USER": "postgres",
        "HOST": str(server.place.sockets), "PORT": "5432",
    }  # fmt: skip


def query_one(server, text):
    with psycopg.connect(
        host=str(server.place.sockets), user="postgres", dbname="pgbroker", autocommit=True
    ) as connection:
        cursor = connection.execute(text)
        row = cursor.fetchone() if cursor.description else None
        return row[0] if row else None


@pytest.mark.expects_errors("job.dead")
def test_workers_survive_an_outage_and_handle_signals_during_it(server):
    database = database_of(server)
    leaver, stayer = (ManageProcess(("pgbroker_worker", "--concurrency", "2"), {}, database) for _ in range(2))
    try:
        for worker in (leaver, stayer):
            worker.wait_until_ready()
        server.command("stop")
        for event in ("worker.database_lost", "lease.renewal_failed", "listener.lost", "maintenance.database_lost"):
            for worker in (leaver, stayer):
                wait_until(lambda worker=worker, event=event: worker.has_logged(event), event)

        leaver.send(signal.SIGTERM)
        assert leaver.wait() == 0

        log_lengths = [len(worker.output.partition("worker.started")[2].splitlines()) for worker in (leaver, stayer)]
        server.attach()
        new = ManageProcess(("shell", "-c", ENQUEUE), {}, database)
        assert new.wait(60) == 0, new.output
        wait_until(lambda: query_one(server, "select count(*) from pgbroker.archived_job") == 1, "the next job ran")
        assert stayer.is_alive
        wait_until(lambda: stayer.has_logged("worker.database_back"), "it logs that the database is back")
        stayer.send(signal.SIGTERM)
        assert stayer.wait() == 0
    finally:
        for worker in (leaver, stayer):
            worker.kill()
    assert max(log_lengths) < 20, leaver.output + stayer.output
    for worker in (leaver, stayer):
        assert worker.output.count("worker.database_lost") == 1


def test_unmigrated_database_is_an_error_that_suggests_migrate(server):
    query_one(server, "create database unmigrated")
    database = {**database_of(server), "NAME": "unmigrated"}
    worker = ManageProcess(("pgbroker_worker",), {}, database)
    try:
        assert worker.wait(30) == 1
    finally:
        worker.kill()
    assert "migrate --database default" in worker.output
    assert "Ctrl-C" not in worker.output, "the banner of a worker that runs"
    assert "Traceback" not in worker.output


def test_a_worker_that_starts_before_its_server_waits_for_it(server):
    server.command("stop")
    worker = ManageProcess(("pgbroker_worker", "--no-maintenance"), {}, database_of(server))
    try:
        wait_until(lambda: worker.has_logged("worker.database_lost"), "it waits", seconds=30)
        server.attach()
        worker.wait_until_ready()
        worker.send(signal.SIGTERM)
        assert worker.wait() == 0
    finally:
        worker.kill()
