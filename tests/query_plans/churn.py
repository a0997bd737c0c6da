"""Helpers that keep a worker at full load and record where in the index its claims start."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.claim import NO_LOWER_BOUND
from django_pgbroker.worker.fetching.poller import Poll, QueuePoller
from tests.maintenance.rows import Rows

#: The producer keeps this many jobs waiting, so that every claim gets a full batch.
_BACKLOG = 5_000
_BATCH = 500


def record_claims(monkeypatch: Any) -> list[bool]:
    """Return a growing list that says, for each claim in this process, whether it started at the head of the index."""
    from_head = []
    learn = QueuePoller.learn

    def learn_and_record(poller: QueuePoller, poll: Poll, claims: Any, *rest: Any) -> None:
        if claims:
            from_head.append(poll.lower_bound == NO_LOWER_BOUND)
        learn(poller, poll, claims, *rest)

    monkeypatch.setattr(QueuePoller, "learn", learn_and_record)
    return from_head


@contextmanager
def stream(job_type: str) -> Iterator[None]:
    """Enqueue jobs of this type as fast as they run, and notify workers as ``enqueue`` does."""
    rows = Rows(open_gateway("default", "test producer"))
    stopped = threading.Event()
    producer = threading.Thread(target=_produce, args=(rows, rows.queue(), rows.job_type(job_type), stopped))
    producer.start()
    try:
        yield
    finally:
        stopped.set()
        producer.join(60)
        rows.gateway.connection.close()


def _produce(rows: Rows, queue_id: int, job_type_id: int, stopped: threading.Event) -> None:
    while not stopped.wait(0.02):
        waiting = rows.one(
            "select count(*) from (select from pgbroker.job where queue_id = %s and state = 0"
            " and claim_order > now() - interval '10 s' limit %s) as head",
            queue_id, _BACKLOG,
        )  # fmt: skip
        for _ in range((_BACKLOG - waiting) // _BATCH):
            rows.run(
                "with new as (insert into pgbroker.job (tenant_id, queue_id, job_type_id, state, created_at,"
                " available_at, claim_order) select (select min(id) from pgbroker.tenant), %s, %s, 0, at, at, at"
                " from generate_series(1, %s) as n cross join lateral"
                " (select clock_timestamp() + n * interval '1 microsecond') as now (at) returning id)"
                " insert into pgbroker.job_payload (job_id, arguments) select id, '{}' from new",
                queue_id, job_type_id, _BATCH,
            )  # fmt: skip
            rows.run("select pg_notify('pgbroker_wake', 'default')")


@contextmanager
def old_snapshot() -> Iterator[None]:
    """Hold a snapshot open in another session, so that vacuum can't remove rows deleted from now on."""
    reader = open_gateway("default", "test reader", idle_in_transaction_session_timeout="0").connection
    try:
        reader.execute("begin isolation level repeatable read")
        reader.execute("select count(*) from pgbroker.queue")
        yield
    finally:
        reader.close()
