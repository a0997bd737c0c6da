"""Keys and quotas read few rows of large tables, with the planner settings of the caller's connection."""

from hashlib import md5

import pytest

from django_pgbroker.domain.job_spec import JobSpec
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.enqueue import write_spec
from tests.fixtures.database import empty_broker_tables
from tests.fixtures.statistics import STATISTICS, analyse_broker_tables
from tests.maintenance.rows import Rows
from tests.store.plans import explain

pytestmark = [pytest.mark.drill, pytest.mark.django_db]

SIZE, MAX_ROWS = 200_000, 100
IDS = array_of_integers(range(1, MAX_ROWS + 1))
KEYS = array_of_texts(md5(str(number).encode()).hexdigest() for number in range(1, MAX_ROWS + 1))
ONES = array_of_integers([1] * MAX_ROWS)
SPECS = array_of_texts([write_spec(JobSpec("large", "tests.sync", "large", 1, 0, 3, 60))] * MAX_ROWS)

#: The tenant "large" owns all jobs, in the queue "large". The tenant and the queue "small" have none.
FILL = [
    "insert into pgbroker.job (tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, state)"
    " select 2, 1, 1, now(), now(), now() + number * interval '1 ms', 2 * mod(number, 2)"
    " from generate_series(1, %s::int) as number",
    "insert into pgbroker.job_payload (job_id, arguments) select generate_series(1, %s::int), '{}'",
    "insert into pgbroker.job_key (id, job_id, held_until)"
    " select md5(number::text)::uuid, number, now() from generate_series(1, %s::int) as number",
    "insert into pgbroker.enqueue_count (tenant_id, expires_at, jobs)"
    " select 2, now() + interval '1 day', 1 from generate_series(1, %s::int)",
]
COUNTS = ("count_queue_depth", "count_tenant_jobs", "count_tenant_bytes", "count_recent_enqueues", "find_enqueue_delay")
PRODUCER_STATEMENTS = [
    *((name, {"name": owner, "most": MAX_ROWS}) for name in COUNTS for owner in ("large", "small")),
    ("find_key_holders", {"keys": KEYS}),
    ("has_job_keys", {"keys": KEYS}),
    ("lock_waiting_holders", {"ids": IDS, "replaced": IDS}),
    *((name, {"ids": IDS}) for name in ("describe_key_holders", "find_abandoned_jobs", "find_stored_calls")),
    *((name, {"ids": IDS}) for name in ("mark_merged_occurrences", "lock_run_jobs", "find_merged_runs")),
    ("extend_expiry", {"ids": IDS, "expiries": ONES, "deadlines": ONES}),
    (
        "replace_jobs",
        {"ids": IDS, "specs": SPECS, **dict.fromkeys(("arguments", "headers", "waits", "max_waits"), ONES)},
    ),
]
MAINTENANCE_STATEMENTS = [
    ("lock_free_job_keys", {"after": "1970-01-01Z", "after_key": "0" * 32, "batch": MAX_ROWS}),
    ("delete_free_job_keys", {"keys": KEYS}),
    ("prune_enqueue_counts", {"batch": MAX_ROWS}),
]


@pytest.fixture(scope="module")
def gateways(without_autovacuum, django_db_blocker):
    with django_db_blocker.unblock():
        empty_broker_tables()
        defaults = dict.fromkeys(("enable_seqscan", "enable_bitmapscan", "enable_sort"), "on")
        producer = open_gateway("default", "test producer", statement_timeout="0", **defaults)
        maintenance = open_gateway("default", "test maintenance")
        rows = Rows(producer)
        for name in ("large", "small"):
            rows.queue(name)
            rows.run("insert into pgbroker.tenant (name) values (%s)", name)
        rows.job_type("tests.sync")
        analyse_broker_tables()
        for text in FILL:
            rows.run(text, SIZE)
        yield producer, maintenance
        producer.connection.close()
        maintenance.connection.close()
        empty_broker_tables()


@pytest.mark.parametrize("statistics", ["analysed while empty", *STATISTICS])
def test_no_statement_reads_much_more_than_its_batch(gateways, statistics):
    if statistics in STATISTICS:
        STATISTICS[statistics]()
    rows = {
        (name, params.get("name")): max(explain(gateway, name, params).rows.values())
        for gateway, statements in zip(gateways, (PRODUCER_STATEMENTS, MAINTENANCE_STATEMENTS), strict=True)
        for name, params in statements
    }
    assert {name: count for name, count in rows.items() if count > 4 * MAX_ROWS} == {}
