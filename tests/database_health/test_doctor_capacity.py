"""The doctor's checks of latency, WAL, replication, payloads and bloat."""

from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgbroker.operations.doctor import capacity, sessions, tables
from django_pgbroker.store.database_health import RunningVacuum, StandbyLag
from django_pgbroker.store.doctor import ConnectionStats
from tests.database_health.bloat import bloat, check, fill
from tests.factories import WorkerFactory
from tests.row_level_security.roles import run_sql

pytestmark = [pytest.mark.usefixtures("roles"), pytest.mark.oldest]


def is_exit_sign(topic):
    return topic in check("scaling").figures["signs"]


@pytest.mark.parametrize(
    ("seconds", "level", "is_sign"), [(0.05, "ok", False), (0.15, "warning", False), (0.6, "alarm", True)]
)
def test_claim_latency_is_the_highest_of_the_live_workers(seconds, level, is_sign):
    now = timezone.now()
    for each in (None, seconds, 0.001):
        WorkerFactory(heartbeat_at=now, claim_p99_seconds=each)
    WorkerFactory(heartbeat_at=now - timedelta(minutes=30), claim_p99_seconds=9)
    WorkerFactory(heartbeat_at=now, stopped_at=now, claim_p99_seconds=9)
    found = check("claim_latency")
    assert (found.level, found.figures["p99_seconds"], is_exit_sign("claim_latency")) == (level, seconds, is_sign)


def test_the_wal_rate_covers_the_writes_since_the_last_checkpoint(monkeypatch):
    run_sql("checkpoint")
    run_sql("select pg_logical_emit_message(true, 'test', repeat('x', 5000000)), pg_current_xact_id()")
    monkeypatch.setattr(capacity, "_WAL_WARNING_BYTES_PER_SECOND", 1000)
    found = check("wal_rate")
    assert found.figures["bytes_per_second"] * found.figures["seconds"] == pytest.approx(5_000_000, rel=0.2)
    assert (found.level, is_exit_sign("wal_rate")) == ("warning", True)


@pytest.mark.parametrize(("seconds", "level"), [(1, "ok"), (6, "warning"), (31, "alarm"), (None, "incomplete")])
def test_replication_lag_is_that_of_the_slowest_standby(monkeypatch, seconds, level):
    monkeypatch.setattr(
        capacity, "read_replication_lag", lambda _: [StandbyLag("a", 0, 0), StandbyLag("b", seconds, 9)]
    )
    assert (check("replication_lag").level, is_exit_sign("replication_lag")) == (level, level in {"warning", "alarm"})


@pytest.mark.parametrize(("seconds", "level"), [(60, "ok"), (601, "warning"), (3601, "alarm"), (None, "incomplete")])
def test_vacuum_level_depends_on_duration(monkeypatch, seconds, level):
    monkeypatch.setattr(tables, "read_vacuums", lambda _: [RunningVacuum("job", seconds, 0.5, "scanning heap")])
    assert check("vacuums").level == level


@pytest.mark.parametrize(("large", "level"), [("id <= 200", "ok"), ("id > 1160", "ok"), ("id > 1140", "warning")])
def test_payload_p95_samples_the_newest_jobs(large, level):
    fill(1200, f"case when {large} then (select jsonb_agg(md5(n::text)) from generate_series(1, 200) n) else '[]' end")
    found = check("payload_size")
    assert (found.level, found.figures["sampled"]) == (level, 1000)


def test_bloated_table_raises_alarm_until_vacuum_full(small_allowances):
    bloat()
    found = check("sizes")
    assert (found.level, "pgbroker.job;" in found.remedy) == ("alarm", True)
    assert set(found.figures) >= {"job", "job_payload", "archived_job", "archived_job_dead", "execution"}
    assert set(found.figures["job"]) == {"table_bytes", "toast_bytes", "index_bytes", "bloat_ratio"}
    run_sql("vacuum full pgbroker.job, pgbroker.job_payload")
    figures = check("sizes").figures  # Its level also depends on what earlier tests have left in the other tables.
    assert max(figures[name]["bloat_ratio"] or 0 for name in ("job", "job_payload")) < tables.BLOATED_RATIO


@pytest.mark.parametrize(("count", "is_sign"), [(100, False), (21_000, True)])
def test_only_many_dead_rows_are_an_exit_sign(count, is_sign):
    fill(count)
    run_sql("delete from pgbroker.job; select pg_stat_force_next_flush()")
    assert is_exit_sign("dead_rows") == is_sign


@pytest.mark.parametrize("is_pooled", [False, True])
def test_exhausted_connections_are_an_exit_sign_only_with_a_pooler(settings, monkeypatch, is_pooled):
    settings.PGBROKER = {**settings.PGBROKER, "TRANSACTION_POOLER": is_pooled}
    monkeypatch.setattr(sessions, "inspect_connections", lambda _: ConnectionStats(97, 97, 9, 100, 3, None))
    assert is_exit_sign("connections") == is_pooled


@pytest.mark.parametrize("role", ["worker", "reader"])
def test_runtime_roles_can_run_the_checks(roles, role):
    fill(10)
    with roles.login(role):
        assert check("payload_size").figures["sampled"] == 10
        assert check("wal_rate").figures["bytes_per_second"] > 0
        assert {check(topic).level for topic in ("claim_latency", "sizes", "index_bloat", "vacuums")} == {"ok"}
