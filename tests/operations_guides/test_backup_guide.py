"""Follow docs/run/postgresql.md with three million rows."""

import pytest

from tests.operations_guides.deployment import ROOT

pytestmark = pytest.mark.drill

CHECKSUMS = " union all ".join(
    f"select array[count(*), sum(hashtext(({key}, {columns})::text))] from pgbroker.{table} where {key} <= 1500000"
    for table, key, columns in [
        ("job", "id", "state, claim_order"),
        ("job_payload", "job_id", "arguments"),
        ("archived_job", "id", "finished_at, arguments"),
        ("execution", "job_id", "lease_token"),
    ]
)

LARGE_FILES = "select relfilenode from pg_class where relkind = 'r' and pg_relation_size(oid) > 1e7 order by 1"


def test_dump_and_migrate_under_load_then_restore_the_old_dump_with_the_new_release(deploy, release):
    site = deploy(package=release)
    site.add_history(1_000_000)
    site.add_backlog(500_000)
    checksums, files = sorted(site.db.sql(CHECKSUMS)), site.db.sql(LARGE_FILES)
    assert sum(count for count, _ in checksums) == 3_000_000
    site.start_load()
    before_dump = site.list_committed()
    site.follow("run/postgresql", "Back up and restore")

    site.package = ROOT
    site.follow("run/upgrade", "Upgrade")
    site.wait_for_progress()
    assert site.finish() == set()
    assert (sorted(site.db.sql(CHECKSUMS)), site.db.sql(LARGE_FILES)) == (checksums, files)

    site.db = site.add_server().start()
    site.follow("run/postgresql", "Restore a large database")
    before_restore = site.list_committed()
    site.start_load()
    found = site.doctor()
    topics = ("migrations", "indexes", "claim_plan", "restore", "partitions", "sizes", "index_bloat", "payload_size")
    assert [found[topic] for topic in topics if found[topic]["level"] != "ok"] == []
    assert site.finish() <= before_restore - before_dump
    assert sorted(site.db.sql(CHECKSUMS)) == checksums
