"""Follow docs/run/postgresql.md under load, with the default thresholds."""

import os
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.maintenance.waiting import wait_until
from tests.operations_guides.deployment import read_block

pytestmark = pytest.mark.drill

BACKLOG = "pgbroker.job where queue_id = (select id from pgbroker.queue where name = 'backlog')"
KEPT = f"select count(*) from pgbroker.job_payload where job_id in (select id from {BACKLOG})"
LEFTOVERS = "select indexrelid from pg_index where not indisvalid"


def bloat(site, count):
    """Add a backlog and delete nine jobs in ten."""
    site.add_backlog(count)
    site.db.sql(
        f"with gone as (delete from {BACKLOG} and mod(id, 10) > 0 returning id) "
        "delete from pgbroker.job_payload using gone where job_id = id"
    )


def size_of(site, name):
    return site.db.one(f"select pg_relation_size('pgbroker.{name}')")


def test_recover_from_a_long_transaction(deploy):
    site = deploy()
    site.start_load()
    forgotten = site.db.connect()
    site.cleanup.callback(forgotten.close)
    forgotten.execute("begin isolation level repeatable read; select 1")
    bloat(site, 1_000_000)
    kept = site.db.one(KEPT)
    site.db.sql("vacuum analyze pgbroker.job")
    found, pid = site.doctor(), forgotten.info.backend_pid
    assert str(pid) in [each["holder"] for each in found["old_snapshots"]["figures"]["holders"]]
    assert "dead_rows" in found["scaling"]["figures"]["signs"]

    age = site.db.one(f"select (now() - xact_start)::text from pg_stat_activity where pid = {pid}")
    assert site.db.sql(read_block("run/postgresql", "End long transactions", "sql").replace("10 minutes", age)) == [pid]
    site.db.sql(read_block("run/postgresql", "Tune autovacuum", "sql"))
    wait_until(lambda: site.doctor()["dead_rows"]["level"] == "ok", "autovacuum catches up", 120)

    assert site.doctor()["index_bloat"]["level"] == "warning"
    assert "job_claim" in site.follow("run/postgresql", "Rebuild bloated indexes")
    assert site.doctor()["index_bloat"]["level"] == "ok"

    before = size_of(site, "job")
    site.db.sql(read_block("run/postgresql", "Recover from a bloat emergency", "sql"))
    assert size_of(site, "job") < before / 4
    site.wait_for_progress()
    assert site.finish() == set()
    assert site.db.one(KEPT) == kept


def test_workers_finish_the_rebuild_of_a_killed_process(deploy):
    site = deploy()
    bloat(site, 1_800_000)
    site.db.sql("vacuum analyze")
    with site.db.connect() as reader:
        reader.execute("begin; lock pgbroker.job in access share mode")
        command = site.start("exec python manage.py pgbroker_reindex")
        wait_until(lambda: site.db.one("select to_regclass('pgbroker.job_claim_ccold')"), "the rebuild stalls")
        command.kill()
        sessions = "select 1 from pg_stat_activity where application_name ^@ 'pgbroker reindex'"
        wait_until(lambda: not site.db.sql(sessions), "the server aborts the rebuild", 30)

    # Choose a time zone in which the current hour lasts for at least another half hour.
    now = datetime.now(UTC)
    zone, hour = ("UTC", now.hour) if now.minute < 30 else ("Asia/Kolkata", (now.hour + 6) % 24)
    site.configure(f"TIME_ZONE = {zone!r}; PGBROKER['REINDEX_HOUR'] = {hour}")
    with (site.folder / "orders/jobs.py").open("a") as jobs:
        jobs.write("from django_pgbroker.maintenance.tables import Reindexer; Reindexer.interval_seconds = 10\n")
    before = size_of(site, "job_pkey")
    site.start_load()
    site.start_worker()
    wait_until(lambda: size_of(site, "job_pkey") < before / 4 and not site.db.sql(LEFTOVERS), "it is rebuilt")
    site.wait_for_progress()
    site.assert_undisturbed()
    assert site.doctor()["index_bloat"]["level"] == "ok"


@pytest.mark.parametrize("with_roles", [False, True])
def test_pg_repack_shrinks_the_live_tables(deploy, with_roles):
    binaries = Path(os.environ.get("OLDEST_POSTGRES_BIN", "/usr/lib/postgresql/15/bin"))
    if not (binaries / "pg_repack").exists():
        pytest.skip("Install postgresql-15-repack to run this drill.")
    site = deploy(binaries=binaries)
    if with_roles:
        site.run("python manage.py pgbroker_dbroles apply")
        site.db.sql("create role app login in role pgbroker_worker; grant all on all tables in schema public to app")
        site.configure("DATABASES['default']['USER'] = 'app'")
    bloat(site, 1_000_000)
    kept, before = site.db.one(KEPT), {name: size_of(site, name) for name in ("job", "job_payload")}
    site.start_load()
    site.start_load()

    site.follow("run/postgresql", "Shrink a table with pg_repack")

    after = {name: size_of(site, name) for name in before}
    print("Sizes:", before, after)  # noqa: T201 - the guide's figures
    assert all(after[name] < before[name] / 4 for name in before)
    site.wait_for_progress()
    site.assert_undisturbed()
    assert site.db.one(KEPT) == kept
    assert "fillfactor=70" in site.db.one("select reloptions from pg_class where oid = 'pgbroker.job'::regclass")
    found = site.doctor()
    assert {found[topic]["level"] for topic in ("indexes", "claim_plan", "isolation")} == {"ok"}
