"""Purge a million jobs and a million executions while other jobs are claimed and acknowledged."""

from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from django_pgbroker.maintenance.retention import HistoryPruner, PartitionPruner
from django_pgbroker.store.acknowledge import acknowledge_jobs
from tests.maintenance.test_retention import PARENTS, make_past_partition
from tests.management.commands import run
from tests.retention.history import maintain
from tests.store.jobs import JobRows, completed

__all__ = ["make_past_partition"]

pytestmark = pytest.mark.drill

PER_PARTITION = 100_000
AGES = range(15, 110, 10)
FIRST_ID = 10**9
BATCH = HistoryPruner.batch_size

#: Half of the jobs are in the queue "mail", and a tenth in "ledger".
FILL = """
with archived as (
    insert into pgbroker.archived_job (
        id, tenant_id, queue_id, job_type_id, created_at, available_at, finished_at, state, priority, attempt,
        max_attempts, deaths, interruptions, version, arguments, result
    )
    select %s + n, 1, case when mod(n, 2) = 1 then %s when mod(n, 10) = 0 then %s else %s end, 1, at, at, at, 10, 0, 1,
        3, 0, 0, 1, '{}', '1'
    from generate_series(1, %s) as n, (select now() - %s * interval '1 day' as at) as age
    returning id, queue_id, finished_at
)
insert into pgbroker.execution
    (job_id, lease_token, tenant_id, queue_id, job_type_id, leased_at, finished_at, attempt, outcome, traceback)
select id, id, 1, queue_id, 1, finished_at, finished_at, 1, 1, case when mod(id, 100) = 0 then 'Traceback' end
from archived
"""
ROWS_READ = """
select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class where relnamespace = 'pgbroker'::regnamespace
"""


def purge(gateway):
    """Return the number of table rows and index entries that each batch read."""
    reads = []
    while True:
        with gateway.transaction():
            (before,) = gateway.connection.execute(ROWS_READ).fetchone()
            if not HistoryPruner().tick(gateway, BATCH).has_more:
                return reads
            reads.append(gateway.connection.execute(ROWS_READ).fetchone()[0] - before)


def test_purging_millions_of_rows(gateway, other_gateway, rows, make_past_partition, settings):
    job_rows = JobRows(rows)
    queues = [rows.queue(name) for name in ("mail", "ledger", "other")]
    for age in AGES:
        for parent in PARENTS:
            make_past_partition(parent, f"{parent}_{age}", age + 4, age - 4)
            # A running vacuum would postpone the drop.
            rows.run(f"alter table pgbroker.{parent}_{age} set (autovacuum_enabled = false)")
        rows.run(FILL, FIRST_ID - age * PER_PARTITION, *queues, PER_PARTITION, age)
    rules = [{"queue": "ledger", "days": 90}, {"queue": "mail", "days": 20}]
    settings.PGBROKER = {"RETENTION_DAYS": 60, "RETENTION": {"rules": rules, "result_days": 40, "error_days": 30}}

    forecast = run("pgbroker_retention", "--dry-run", "--json").json["records"]
    # One partition is untouched, four lose "mail", three keep only "ledger", and two are dropped.
    expected = {"jobs": 330_000, "executions": 330_000, "results": 200_000, "errors": 2_000}
    assert {kind: forecast[kind]["after"]["rows"] for kind in expected} == expected
    maintain(PartitionPruner)
    finished = 0
    with ThreadPoolExecutor(1) as pool:
        purging = pool.submit(purge, gateway)
        while not purging.done():
            job_rows.fill(5)
            claims = job_rows.claim(other_gateway, 5)
            report = acknowledge_jobs(other_gateway, [completed(claim) for claim in claims])
            assert not report.busy | report.stale
            finished += len(claims)
            wait([purging], timeout=0.05)
    reads = purging.result()

    assert len(reads) == 7 * (PER_PARTITION // BATCH + 1)
    assert BATCH <= max(reads) <= 20 * BATCH
    assert purge(gateway) == []
    assert finished == rows.one("select count(*) from pgbroker.archived_job where id <= %s", finished) > 0
    rows.run("delete from pgbroker.archived_job where id <= %s", finished)
    rows.run("delete from pgbroker.execution where job_id <= %s", finished)
    rows.run("delete from pgbroker.stat_minute")
    for kind, counts in run("pgbroker_retention", "--json").json["records"].items():
        assert counts["before"] == counts["after"] == forecast[kind]["after"], kind
