"""Compare the worksheet in docs/advanced/scaling.md with a real run."""

import pytest

from tests.maintenance.waiting import wait_until
from tests.operations_guides.deployment import read_block, stop

JOBS = 10_000
WAL = "select pg_current_wal_insert_lsn() - '0/0'"
SIZE = "select sum(pg_total_relation_size(oid)) from pg_class where relkind = 'r' and relname ~ '{}'"
LIVE, HISTORY = SIZE.format("^job(_payload)?$"), SIZE.format("^(archived_job|execution)")


def run_worksheet(argument_bytes=200, concurrency=10):
    code = read_block("advanced/scaling", "Plan capacity", "python")
    code = code.replace("argument_bytes = 200", f"{argument_bytes = }").replace("concurrency = 10", f"{concurrency = }")
    values = {}
    exec(code, values)
    return values


def test_the_worksheet_prints_the_documented_output(capsys):
    run_worksheet()
    assert capsys.readouterr().out == read_block("advanced/scaling", "Plan capacity", "text")


@pytest.mark.drill
@pytest.mark.parametrize("argument_bytes", [40, 1000])
def test_the_worksheet_predicts_a_real_run(deploy, argument_bytes):
    site = deploy()
    site.db.sql("alter system set autovacuum = off;\nselect pg_reload_conf()")
    start = {query: site.db.one(query) for query in (WAL, LIVE, HISTORY)}

    def per_job(query):
        return round((site.db.one(query) - start[query]) / JOBS)

    assert site.produce(f"enqueue_noops({JOBS}, {argument_bytes})").wait(120) == 0
    measured = {"live_bytes_per_job": per_job(LIVE)}
    site.start_worker()
    with site.db.connect() as connection:
        wait_until(lambda: not connection.execute("select from pgbroker.job limit 1").rowcount, "the queue drains")
    measured |= {"history_bytes_per_job": per_job(HISTORY), "wal_bytes_per_job": per_job(WAL)}
    print("Measured:", measured)  # noqa: T201 - the guide's figures

    planned = run_worksheet(argument_bytes, concurrency=4)
    assert site.db.one("select count(*) from pgbroker.archived_job") == JOBS
    assert measured == pytest.approx({name: planned[name] for name in measured}, rel=0.2)
    assert site.doctor()["payload_size"]["figures"]["p95_bytes"] == pytest.approx(argument_bytes, abs=5)

    site.producers.append(site.produce("place_orders()"))
    site.wait_for_progress()
    stop(*site.producers)
    others = "select count(*) - 1 from pg_stat_activity where backend_type = 'client backend'"
    wait_until(lambda: 2 < site.db.one(others) - 1 <= planned["connections_per_worker"], "only the worker is connected")
    site.assert_undisturbed()
