"""The backlog benchmark reports the rows that a claim visits for each job that it returns."""

from contextlib import closing

import pytest

from example_project.bench import backlog
from example_project.bench.scratch import JOB_TYPE, QUEUE, SMALL_QUEUE, open_bench_gateway
from tests import factories

pytestmark = pytest.mark.usefixtures("broker_database")


def test_heap_fetches_include_the_dead_rows_that_an_open_transaction_keeps(monkeypatch):
    monkeypatch.setattr(backlog, "empty_tables", lambda _gateway: None)  # It would run a checkpoint.
    factories.TenantFactory(name="default")
    factories.JobTypeFactory(name=JOB_TYPE)
    for name in (QUEUE, SMALL_QUEUE):
        factories.QueueFactory(name=name)
    gateway = open_bench_gateway("default")

    with closing(gateway.connection), closing(open_bench_gateway("default").connection) as holder, holder.transaction():
        holder.execute("select txid_current()")
        held = backlog.measure_backlog(gateway, pending=500, small_pending=100, claims=1, log=print)

    # The ten claims of the warm-up have each left a batch of dead rows at the head of the queue.
    assert 11 <= held.heap_fetches_per_row <= 15
    assert 11 <= held.small_heap_fetches_per_row <= 15
    assert "heap fetches per row" in held.summary()
