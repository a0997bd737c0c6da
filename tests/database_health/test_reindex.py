"""Scheduled and manual reindexing."""

import json
import logging
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from io import StringIO

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.db import connection

from django_pgbroker.domain.schema_locks import LOCK_TABLES, MIGRATE_LOCK
from django_pgbroker.maintenance.base import MaintenanceTask, TickResult
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.tables import Reindexer, SkippedReindexer
from django_pgbroker.operations import reindex
from django_pgbroker.operations.doctor.finding import Level
from django_pgbroker.store.database_health import count_lock_waits
from django_pgbroker.store.reindex import postpone_index
from tests.database_health.bloat import bloat, check, connected
from tests.maintenance.waiting import wait_until
from tests.migrations.conftest import as_alias
from tests.row_level_security.roles import run_sql

pytestmark = [pytest.mark.oldest, pytest.mark.slow]

BLOATED = ["job_claim", "job_payload_pkey", "job_pkey"]


@pytest.fixture(autouse=True)
def bloated_at_three(roles, small_allowances, settings, monkeypatch, caplog):
    """Three indexes are bloated, and it is 03:30 in TIME_ZONE."""
    settings.TIME_ZONE = "Asia/Tokyo"
    inspect, now = reindex.inspect_server, datetime(2026, 1, 1, 18, 30, tzinfo=UTC)
    monkeypatch.setattr(reindex, "inspect_server", lambda gateway: inspect(gateway)._replace(read_at=now))
    caplog.set_level(logging.INFO, "django_pgbroker")
    monkeypatch.setattr(logging.getLogger("django_pgbroker"), "propagate", True)
    bloat()
    yield
    wait_for_disconnect()
    for name in list_invalid():
        run_sql(f"drop index pgbroker.{name}")
    for name in BLOATED:
        run_sql(f"comment on index pgbroker.{name} is null")


def wait_for_disconnect():
    query = "select 1 from pg_stat_activity where application_name ^@ 'pgbroker reindex'"
    wait_until(lambda: not run_sql(query), "the rebuild's sessions end")


def wait_for_stall():
    wait_until(lambda: run_sql("select 1 from pg_locks where locktype = 'virtualxid' and not granted"), "it waits")


def list_invalid():
    return [
        n for (n,) in run_sql("select relname from pg_index join pg_class on oid = indexrelid where not indisvalid")
    ]


def list_bloated():
    return [index["name"] for index in check("index_bloat").figures["indexes"] if index["bloat_ratio"] >= 2]


def logged(caplog):
    return [record.event for record in caplog.records if getattr(record, "event", "").startswith("reindex.")]


def run_task(ticks=2, kind=Reindexer):
    task = kind()
    with connected() as gateway:
        for _ in range(ticks):
            task.tick(gateway, 1)
            if task.thread:
                task.thread.join(60)


def run_command():
    output = StringIO()
    call_command("pgbroker_reindex", "--json", stdout=output)
    wait_for_disconnect()
    found = json.loads(output.getvalue())
    assert all(index["bytes_after"] < index["bytes_before"] for index in found["rebuilt"])
    return found["dropped"], [index["name"] for index in found["rebuilt"]]


@contextmanager
def open_transaction(statement="set transaction isolation level repeatable read; select 1"):
    with connected() as gateway, gateway.transaction():
        gateway.connection.execute(f"{statement}; set idle_in_transaction_session_timeout = 0", prepare=False)
        yield


def test_worker_without_spare_connections_reports_a_due_rebuild_once(caplog):
    bloated = list_bloated()
    run_task(ticks=3, kind=SkippedReindexer)
    assert logged(caplog) == ["reindex.skipped"]
    assert list_bloated() == bloated != []


def test_racing_processes_rebuild_each_index_once(caplog):
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(run_task, [2] * 4))
    assert logged(caplog) == ["reindex.rebuilt"] * 3
    assert list_bloated() == list_invalid() == []


def test_an_index_that_bloats_again_waits_for_the_next_day_or_the_command():
    run_task()
    wait_for_disconnect()
    bloat()
    with connected() as gateway:
        postpone_index(gateway, "job_claim", timedelta(seconds=-1))
    run_task()
    wait_for_disconnect()
    assert run_command() == ([], ["job_payload_pkey", "job_pkey"])
    assert run_command() == ([], [])


@pytest.mark.parametrize(("hour", "ticks"), [(18, 2), (None, 2), (3, 1)])
def test_nothing_is_rebuilt_at_other_hours_or_in_a_short_lived_process(settings, hour, ticks):
    settings.PGBROKER = {**settings.PGBROKER, "REINDEX_HOUR": hour}
    run_task(ticks)
    assert list_bloated() == BLOATED


def test_a_stalled_rebuild_delays_no_task_or_shutdown_and_raises_no_alarm(monkeypatch, caplog):
    ticked = threading.Event()

    class Other(MaintenanceTask):
        name, interval_seconds = "other", 0.01

        def tick(self, gateway, batch):
            ticked.set()
            return TickResult(0)

    monkeypatch.setattr(Reindexer, "interval_seconds", 0.01)
    monkeypatch.setitem(reindex._SESSION_SETTINGS, "lock_timeout", "0")
    stopping = threading.Event()
    runner = MaintenanceRunner("default", [Reindexer, Other], stopping)
    with open_transaction(), connected() as gateway:
        runner.start()
        try:
            wait_for_stall()
            ticked.clear()
            assert ticked.wait(30)
            assert list_invalid() == ["job_claim_ccnew"]
            assert {check(topic).level for topic in ("indexes", "claim_plan")} == {Level.OK}
            assert check("lock_waits").figures["waits"] == check("index_bloat").figures["leftovers"] == []
            assert count_lock_waits(gateway) == 0
            with pytest.raises(CommandError) as refused:
                run_command()
            assert refused.value.returncode == 5
        finally:
            stopping.set()
            assert runner.join(30)
        wait_for_disconnect()
    assert logged(caplog) == []
    assert check("index_bloat").figures["leftovers"] == ["job_claim_ccnew"]


def migrate():
    call_command("migrate", verbosity=0)


def lock_tables():
    run_sql("set local lock_timeout = '30s';" + LOCK_TABLES % "pgbroker.job,pgbroker.job_payload")


@pytest.mark.parametrize("change_schema", [migrate, lock_tables])
def test_schema_change_cancels_rebuild(change_schema):
    with ThreadPoolExecutor() as pool, open_transaction():
        rebuild = pool.submit(reindex.reindex, "default", [].append)
        wait_for_stall()
        change_schema()
        assert isinstance(rebuild.exception(30).__cause__, psycopg.errors.QueryCanceled)
    wait_for_disconnect()
    assert run_command() == (["job_claim_ccnew"], BLOATED)


def test_no_rebuild_starts_during_a_migration(caplog):
    with open_transaction(f"select pg_advisory_xact_lock({MIGRATE_LOCK})"):
        run_task()
    assert (list_bloated(), logged(caplog)) == (BLOATED, [])


@pytest.mark.parametrize(
    ("mode", "leftover"), [("row exclusive", "job_claim_ccnew"), ("access share", "job_claim_ccold")]
)
def test_leftovers_of_a_timeout_are_dropped_at_any_hour(settings, caplog, mode, leftover):
    with pytest.MonkeyPatch.context() as patch, open_transaction(f"lock pgbroker.job in {mode} mode"):
        patch.setitem(reindex._SESSION_SETTINGS, "lock_timeout", "300ms")
        patch.setattr(reindex, "_MONITOR_SECONDS", 30)  # The rebuild could time out on the monitor's snapshot.
        run_task()
    wait_for_disconnect()
    assert list_invalid() == [leftover]
    settings.PGBROKER = {**settings.PGBROKER, "REINDEX_HOUR": 12}
    run_task()
    assert (list_invalid(), logged(caplog)) == ([], ["reindex.failed", "reindex.leftover_dropped"])


def test_a_worker_role_logs_once_and_the_owner_runs_the_command(roles, caplog):
    with roles.login("worker"):
        run_task(ticks=4)
        assert logged(caplog) == ["reindex.unavailable"]
        assert "pgbroker_reindex" in check("index_bloat").remedy
        with pytest.raises(CommandError, match=f"{roles.prefix}_owner"):
            run_command()
    with roles.login("owner"):
        assert run_command() == ([], BLOATED)
    assert check("index_bloat").level is Level.OK


def test_behind_a_pooler_only_a_direct_connection_is_used(settings, caplog):
    pooled = settings.PGBROKER = {**settings.PGBROKER, "TRANSACTION_POOLER": True}
    run_task(ticks=4)
    assert logged(caplog) == ["reindex.unavailable"]
    with pytest.raises(CommandError, match="LISTEN_DATABASE"):
        run_command()
    with as_alias(dict(connection.settings_dict)) as direct:
        settings.PGBROKER = {**pooled, "LISTEN_DATABASE": direct}
        run_task()
        settings.PGBROKER = pooled
    assert list_bloated() == []
