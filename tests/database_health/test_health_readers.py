"""The catalog readers. Replication lag is tested with a real standby in the failover drill."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from django_pgbroker.store import database_health as health
from tests.database_health.bloat import bloat, connected, fill
from tests.maintenance.waiting import wait_until
from tests.row_level_security.roles import run_sql

pytestmark = [pytest.mark.usefixtures("roles", "small_allowances"), pytest.mark.oldest]


def read_sizes():
    with connected() as gateway:
        return {each.name: each for each in (*health.read_tables(gateway), *health.read_hot_indexes(gateway))}


def find_bloated():
    return {name for name, each in read_sizes().items() if (each.bloat_ratio or 0) > 2}


def test_estimates_match_freshly_written_tables_and_indexes():
    large = "(select jsonb_agg(md5(id || '-' || n)) from generate_series(1, 200) as n)"
    fill(arguments=f"case when mod(id, 50) = 0 then {large} else '[]' end")
    run_sql("analyze pgbroker.job, pgbroker.job_payload")
    found = read_sizes()
    for name in ("job", "job_payload", "job_pkey", "job_claim"):
        assert found[name].live_bytes == pytest.approx(found[name].size_bytes, rel=0.25)
    assert found["job_payload"].toast_bytes > 1_000_000
    assert not any(name.startswith(("archived_job", "execution")) for name in found)


def test_mostly_empty_tables_and_indexes_are_bloated():
    bloat()
    assert find_bloated() == {"job", "job_payload", "job_pkey", "job_claim", "job_payload_pkey"}


def test_a_backlog_is_not_bloat_when_statistics_are_stale_or_reset():
    run_sql("vacuum analyze pgbroker.job, pgbroker.job_payload")
    fill()
    assert find_bloated() == set()
    run_sql("analyze pgbroker.job, pgbroker.job_payload")
    run_sql("select pg_stat_reset()")
    assert find_bloated() == set()


@pytest.mark.parametrize("role", ["worker", "reader", "producer", "operator"])
def test_every_role_can_read_the_figures(roles, role):
    bloat()
    with roles.login(role), connected() as gateway:
        assert {"job", "job_claim"} <= find_bloated()
        assert read_sizes()["job_payload"].bloat_ratio is None
        assert health.read_wal_position(gateway) > 0
        assert health.read_transaction_id_age(gateway) > 0
        assert health.read_replication_lag(gateway) == health.read_vacuums(gateway) == []
        assert health.count_lock_waits(gateway) == 0
        used, limit = health.read_connections(gateway)
        assert 0 < used < limit


def test_running_vacuum_and_lock_wait_are_reported(roles):
    fill()
    with connected() as gateway, connected() as slow, connected() as waiting, ThreadPoolExecutor() as pool:
        slow.connection.execute("set vacuum_cost_delay = 100; set vacuum_cost_limit = 1", prepare=False)
        pool.submit(slow.connection.execute, "vacuum pgbroker.job")
        try:
            wait_until(lambda: any(each.progress for each in health.read_vacuums(gateway)), "the vacuum runs")
            (vacuum,) = health.read_vacuums(gateway)
            assert (vacuum.table, vacuum.seconds > 0, vacuum.progress < 1) == ("job", True, True)
            with roles.login("reader"), connected() as reader:
                assert health.read_vacuums(reader) == [("job", None, None, None)]
                pool.submit(waiting.connection.execute, "analyze pgbroker.job")
                wait_until(lambda: health.count_lock_waits(reader) == 1, "ANALYZE waits")
        finally:
            slow.connection.cancel_safe()
