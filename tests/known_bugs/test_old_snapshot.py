"""Claims stay cheap while an old snapshot keeps dead rows at the head of the queue.

pgbroker_doctor reports the session that holds such a snapshot (tests/management/test_doctor.py).
"""

from contextlib import contextmanager

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.claim import NO_LOWER_BOUND, send_claim_jobs
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.statement import statement
from django_pgbroker.store.waiting_jobs import send_promote_jobs
from tests.store.jobs import completed

pytestmark = pytest.mark.slow

BATCH = 100


@contextmanager
def old_snapshot(other_gateway):
    with other_gateway.transaction():
        other_gateway.connection.execute("set transaction isolation level repeatable read")
        other_gateway.connection.execute("select 1")
        yield


class Explainer(Gateway):
    """A gateway that runs each statement with EXPLAIN ANALYZE."""

    def send(self, name, params=None):
        text = f"explain (analyze, buffers, timing off, format json) {statement(name).text}"
        return self.connection.execute(text, params, prepare=False)


def count_blocks(gateway, job_rows, lower_bound):
    """Return the number of pages that a claim of one job touches when it starts at the given lower bound."""
    with gateway.connection.transaction(force_rollback=True):
        sent = send_claim_jobs(
            Explainer(gateway.connection), queue_id=job_rows.queue, job_type_ids=f"{{{job_rows.job_type}}}",
            lower_bound=lower_bound, batch=1, begin=1, lease_seconds=60, worker_id=1,
        )  # fmt: skip
        [[plan]] = sent.fetchall()
    return plan[0]["Plan"]["Shared Hit Blocks"] + plan[0]["Plan"]["Shared Read Blocks"]


def test_claim_with_a_lower_bound_skips_dead_rows(gateway, other_gateway, job_rows):
    """A worker's queue pollers use a lower bound once claims become expensive (tests/worker/test_poller.py)."""
    job_rows.fill(6_000)
    first = count_blocks(gateway, job_rows, NO_LOWER_BOUND)
    with old_snapshot(other_gateway):
        for _ in range(50):
            claims = job_rows.claim(gateway, BATCH)
            acknowledge_jobs(gateway, [completed(claim) for claim in claims])
        last = count_blocks(gateway, job_rows, claims[-1].claim_order)
        from_the_head = count_blocks(gateway, job_rows, NO_LOWER_BOUND)

    assert from_the_head > first + 50, "the dead rows are there"
    assert last <= first + 10


def test_the_retry_budget_skips_the_dead_rows_too(gateway, other_gateway, job_rows):
    def count(claim_lower_bound):
        with gateway.connection.transaction(force_rollback=True):
            sent = send_promote_jobs(
                Explainer(gateway.connection),
                job_rows.queue,
                1,
                NO_LOWER_BOUND,
                0.0,
                claim_lower_bound=claim_lower_bound,
            )
            [[[plan]]] = sent.fetchall()
        return plan["Plan"]["Shared Hit Blocks"] + plan["Plan"]["Shared Read Blocks"]

    job_rows.fill(1, JobState.SCHEDULED)
    job_rows.rows.run("update pgbroker.job set attempt = 1")
    job_rows.fill(6_000)
    with old_snapshot(other_gateway):
        lower_bound = job_rows.claim(gateway, 5_000)[-1].claim_order
        assert count(lower_bound) + 50 < count(NO_LOWER_BOUND)
