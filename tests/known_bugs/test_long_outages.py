"""Outages at their reported durations: a minute without a server, and a minute without a listener."""

import signal
import time

import pytest

from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import ManageProcess, database_of_this_run
from tests.worker_processes.test_cut_connections import backend, cpu_seconds, cut
from tests.worker_processes.test_outage import ENQUEUE, database_of, query_one, server

pytestmark = pytest.mark.drill

__all__ = ["server"]

#: The default values.
DEFAULT_TIMINGS = {
    "LEASE_SECONDS": 60, "HEARTBEAT_SECONDS": 12, "RECLAIM_INTERVAL_SECONDS": 5, "POLL_MAX_SECONDS": 5,
    "DRAIN_SECONDS": 30,
}  # fmt: skip

MINUTE = 60


def pass_a_minute(poll=lambda: None):
    """Wait for a minute, calling the given function many times a second."""
    until = time.monotonic() + MINUTE
    wait_until(lambda: poll() or time.monotonic() > until, "a minute", 2 * MINUTE)


@pytest.mark.expects_errors("job.dead")
def test_minute_long_outage_uses_little_cpu_logs_little_and_recovers(server):
    database = database_of(server)
    migrate = ManageProcess(("migrate", "--verbosity", "0"), {}, database)
    assert migrate.wait(60) == 0, migrate.output
    leaver, stayer = (
        ManageProcess(("pgbroker_worker", "--concurrency", "2"), DEFAULT_TIMINGS, database) for _ in range(2)
    )
    try:
        for worker in (leaver, stayer):
            worker.wait_until_ready()
        server.command("stop")
        cpu_before, line_count = cpu_seconds(stayer.pid), len(stayer.lines)
        pass_a_minute()
        assert stayer.is_alive
        assert leaver.is_alive
        assert cpu_seconds(stayer.pid) - cpu_before < 0.05 * MINUTE
        assert len(stayer.lines) - line_count < 30, stayer.output
        leaver.send(signal.SIGTERM)
        assert leaver.wait(30) == 0

        server.attach()
        new = ManageProcess(("shell", "-c", ENQUEUE), {}, database)
        assert new.wait(60) == 0, new.output
        wait_until(lambda: query_one(server, "select count(*) from pgbroker.archived_job") == 1, "the next job ran")
    finally:
        for worker in (leaver, stayer):
            worker.kill()
            print(f"--- worker {worker.pid}\n{worker.output}")  # noqa: T201 - shown by pytest where a test fails


def test_minute_without_a_listener_causes_no_busy_polling(tracker, rows):
    """The worker sends fewer than 60 statements. A poll cycle counts as one, because it is pipelined."""
    latest = "select pid, query_start from pg_stat_activity where usename = 'pgbroker_minute'"
    statements = set()
    rows.run("create role pgbroker_minute login in role current_user")
    database = {**database_of_this_run(), "USER": "pgbroker_minute"}
    worker = ManageProcess(("pgbroker_worker", "--concurrency", "1", "--no-maintenance"), DEFAULT_TIMINGS, database)
    try:
        worker.wait_until_ready()
        wait_until(lambda: backend(rows, "listener"), "all its connections are open")
        rows.run("alter role pgbroker_minute connection limit 0")
        cut(rows, "listener")
        wait_until(lambda: worker.has_logged("listener.lost"), "it cannot listen")
        cpu_before = cpu_seconds(worker.pid)
        pass_a_minute(lambda: statements.update(rows.gateway.connection.execute(latest).fetchall()))
        assert cpu_seconds(worker.pid) - cpu_before < 0.05 * MINUTE
        assert 5 < len(statements) < 60
        assert worker.output.count("listener.lost") == 1
        rows.run("alter role pgbroker_minute connection limit -1")
        wait_until(lambda: backend(rows, "listener"), "it listens again", seconds=40)
    finally:
        worker.kill()
        rows.run("drop role pgbroker_minute")
