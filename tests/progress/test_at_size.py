"""The check for stalls beside a million waiting jobs. ``pytest -s`` prints its duration."""

import json
import statistics
import time

import pytest

from django_pgbroker.operations.stalls.detection import record_check

pytestmark = pytest.mark.drill


@pytest.mark.parametrize(("queues", "types"), [(1, 1), (10, 21), (100, 200)])
def test_the_check_reads_a_bounded_number_of_jobs(rows, gateway, queues, types):
    queue_ids = [rows.queue(f"q{number}") for number in range(queues)]
    type_ids = [rows.job_type(f"t{number}") for number in range(types)]
    for _ in range(20):
        rows.worker(knows=type_ids, heartbeat=600)
    rows.run("update pgbroker.worker set queues = %s::jsonb", json.dumps({f"q{each}": 1 for each in range(queues)}))
    rows.run(
        "insert into pgbroker.job (tenant_id, queue_id, job_type_id, state, created_at, available_at, claim_order,"
        " max_attempts) select 1, %s + mod(n, %s), %s + mod(n, %s), 2 * (n > 900000)::int, at, at, at, 3"
        " from generate_series(1, 1000000) as n, lateral (select now() - n * interval '1 ms' as at) as given",
        queue_ids[0], queues, type_ids[0], types,
    )  # fmt: skip
    read = "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relid = 'pgbroker.job'::regclass"
    for statement in ("select", "analyze pgbroker.job"):
        rows.run(statement)
        seconds = []
        for _ in range(15):
            with gateway.transaction():
                [before] = gateway.connection.execute(read).fetchone()
                started_at = time.perf_counter()
                record_check(gateway)
                seconds.append(time.perf_counter() - started_at)
                assert 0 < gateway.connection.execute(read).fetchone()[0] - before < 10_000
        print(f"{queues} queues: median {statistics.median(seconds) * 1000:.0f} ms, max {max(seconds) * 1000:.0f} ms")  # noqa: T201
