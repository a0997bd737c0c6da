"""Follow docs/run/postgresql.md under load. No worker or producer is restarted."""

from contextlib import suppress

import pytest
from psycopg.errors import SerializationFailure

from tests.fixtures.worker_logs import CONNECTION_ERRORS, LEASE_ERRORS
from tests.maintenance.waiting import wait_until
from tests.operations_guides.deployment import read_block

pytestmark = pytest.mark.drill

HIGHEST_TOKEN = "select max(lease_token) from pgbroker.execution"
NEXT_TOKEN = "select nextval('pgbroker.lease_token_seq')"


@pytest.fixture
def site(deploy):
    return deploy()


@pytest.fixture
def standby(site):
    standby = site.add_server()
    standby.prepare_empty()
    standby.shell(read_block("run/postgresql", "Create the standby", "console").replace("db1", site.db.host))
    settings = read_block("run/postgresql", "Fail over to a streaming replica", "python")
    site.configure(settings.replace("db1,db2", f"{site.db.host},{standby.host}"))
    site.start_load()
    site.start_load()
    return standby


def fail_over(site, standby):
    site.db.shell("pg_ctl stop --mode=immediate")
    wait_until(lambda: all("ERROR" in each.output for each in site.producers), "the producers notice")
    standby.sql(read_block("run/postgresql", "Promote the standby", "sql"))
    site.db = standby


@pytest.mark.expects_errors(*CONNECTION_ERRORS, *LEASE_ERRORS)
def test_a_synchronous_failover_loses_nothing(site, standby):
    site.db.sql(read_block("run/postgresql", "Make replication synchronous", "sql"))
    wait_until(lambda: site.db.sql("select sync_state from pg_stat_replication") == ["sync"], "it is synchronous")
    site.wait_for_progress()
    token = site.db.one(HIGHEST_TOKEN)

    fail_over(site, standby)

    assert standby.one(NEXT_TOKEN) > token
    site.wait_for_progress()
    found = site.doctor()
    assert {found[topic]["level"] for topic in ("restore", "indexes", "server_settings", "wal_rate")} == {"ok"}
    assert site.finish() == set()


@pytest.mark.expects_errors(*CONNECTION_ERRORS, *LEASE_ERRORS, "worker.database_replaced")
def test_an_asynchronous_failover_loses_only_transactions_that_were_not_replicated(site, standby):
    replicated = site.list_committed()
    wait_until(lambda: replicated <= set(standby.sql("select id from orders")), "the standby catches up")
    standby.sql("alter system set primary_conninfo = '';\nselect pg_reload_conf()")
    wait_until(lambda: not site.db.sql("select 1 from pg_stat_replication"), "replication stops")
    site.start_worker()  # Its row is lost too.
    site.wait_for_progress()
    token = site.db.one(HIGHEST_TOKEN)
    assert standby.one("select last_value from pgbroker.lease_token_seq") < token

    fail_over(site, standby)

    before_failover = site.list_committed()
    standby.sql(read_block("run/postgresql", "After a restore or a failover", "sql"))
    assert standby.one(NEXT_TOKEN) > token
    site.wait_for_progress()
    assert set() < site.finish() <= before_failover - replicated


def test_the_doctor_reports_a_lagging_standby(site, standby):
    standby.sql("select pg_wal_replay_pause()")
    wait_until(lambda: site.db.one("select replay_lag > '6s' from pg_stat_replication"), "the standby lags")
    site.run("python manage.py pgbroker_dbroles apply")
    site.db.sql("create role monitor login in role pgbroker_reader")
    hidden = site.doctor("PGUSER=monitor")["replication_lag"]
    assert hidden["level"] == "incomplete"
    assert hidden["figures"]["standbys"] == [{"name": "standby", "lag_seconds": None, "lag_bytes": None}]

    site.db.sql("grant pg_read_all_stats to monitor")
    found = site.doctor("PGUSER=monitor")
    assert found["replication_lag"]["figures"]["standbys"][0]["lag_bytes"] > 0
    assert "replication_lag" in found["scaling"]["figures"]["signs"]

    with suppress(SerializationFailure):  # After a long pause, the replay can cancel the statement that resumed it.
        standby.sql("select pg_wal_replay_resume()")
    assert site.finish() == set()
    wait_until(lambda: site.doctor()["replication_lag"]["level"] == "ok", "the standby catches up")
