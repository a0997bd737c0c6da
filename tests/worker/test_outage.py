"""Test workers against a read-only server, such as a standby after a failover."""

import logging
from contextlib import contextmanager

import pytest

from django_pgbroker.domain.states import JobState
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

WORKER_BACKENDS = (
    "select pid from pg_stat_activity "
    "where datname = current_database() and application_name like 'pgbroker worker%%' and pid <> pg_backend_pid()"
)


@contextmanager
def database_setting(rows, setting):
    """Change a setting for new connections to the test database. Existing connections aren't affected."""
    name = rows.one("select current_database()")
    rows.run(f'alter database "{name}" set {setting}')
    try:
        yield
    finally:
        rows.run(f'alter database "{name}" reset {setting.split()[0]}')


def disconnect_worker(rows):
    rows.run(f"select pg_terminate_backend(pid, 5000) from ({WORKER_BACKENDS}) as victim")


def events(caplog):
    wanted = {"worker.database_lost", "worker.database_back"}
    return [record.event for record in caplog.records if getattr(record, "event", None) in wanted]


def test_worker_survives_temporarily_read_only_server(declare, start, rows, caplog):
    noop = declare("tests.noop")(lambda: 1)
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        worker = start(concurrency=1)
        first = noop.enqueue()
        wait_until(lambda: first.status() is JobState.COMPLETED, "it works")
        with database_setting(rows, "default_transaction_read_only = on"):
            disconnect_worker(rows)
            second = noop.enqueue()
            backends = set()
            wait_until(
                lambda: backends.add(rows.one(WORKER_BACKENDS)) or len(backends - {None}) >= 3,
                "it tries again and again",
            )
        wait_until(lambda: second.status() is JobState.COMPLETED or not worker.is_alive, "it works again")
        assert worker.drain() == 0
    assert second.status() is JobState.COMPLETED
    assert events(caplog) == ["worker.database_lost", "worker.database_back"]


def test_drain_during_outage_times_out_and_leaves_jobs_leased(declare, start, gate, rows, settings):
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1, "DRAIN_SECONDS": 0.5}

    @declare()
    def stuck():
        gate.wait()

    handle = stuck.enqueue()
    worker = start(concurrency=1)
    gate.wait_until_arrived()
    with database_setting(rows, "default_transaction_read_only = on"):
        disconnect_worker(rows)
        assert worker.drain() == 1
    assert handle.status() is JobState.RUNNING
    assert rows.one("select lease_expires_at is not null from pgbroker.job")
