"""A key's lower bounds skip the entries of its finished jobs, and never a job that is still waiting."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import connection, transaction

from django_pgbroker import Concurrency, set_job_priorities
from django_pgbroker.migrations._schema_change import SchemaChange

pytestmark = pytest.mark.oldest


@pytest.fixture
def apply(declare):
    return declare("tests.apply", sequence_key="{account_id}")(lambda account_id=1: None)


@pytest.fixture
def export(declare):
    return declare("tests.export", concurrency=Concurrency(1))(lambda: None)


def enqueue_elsewhere(job):
    def enqueue():
        try:
            return job.enqueue()
        finally:
            connection.close()

    with ThreadPoolExecutor() as pool:
        return pool.submit(enqueue).result()


@pytest.mark.parametrize("is_newest_transaction", [False, True])
def test_a_job_that_commits_late_runs_before_those_enqueued_after_its_commit(apply, connect, is_newest_transaction):
    worker = connect()
    apply.enqueue()
    worker.claim()
    worker.finish()
    with transaction.atomic():
        late = apply.enqueue()
        for _ in range(2):
            overtaking = enqueue_elsewhere(apply)
            assert worker.claim() == [overtaking.id]
            worker.finish()
        if is_newest_transaction:
            worker.session.gateway.connection.execute(
                "update pgbroker.limit_key"
                " set open_transaction_ids = '{}', next_transaction_id = open_transaction_ids[1]"
            )
    following = apply.using(priority=100).enqueue()

    assert worker.poll(1) == []
    assert worker.claim() == [late.id]
    worker.finish()
    assert worker.claim() == [following.id]


def test_bounds_from_another_server_are_ignored(apply, connect, rows):
    worker = connect()
    apply.enqueue()
    worker.claim()
    worker.finish()
    first, _ = apply.enqueue(), apply.using(priority=100).enqueue()
    rows.run("update pgbroker.limit_key set first_job_id = %s + 1, next_transaction_id = 2 ^ 60", first.id)

    assert worker.claim() == [first.id]


def test_a_job_parked_by_an_earlier_release_is_woken(export, connect, rows):
    worker = connect()
    export.enqueue()
    worker.claim()
    waiting = export.enqueue()
    rows.run(
        "update pgbroker.job set state = 4, parked_reason = 1, parked_on = (select id from pgbroker.limit_key)"
        " where id = %s",
        waiting.id,
    )
    rows.gateway.connection.execute(SchemaChange("0041_old_shapes", "0041_old_shapes").sql, prepare=False)

    worker.finish()

    assert worker.claim() == [waiting.id]


def test_a_parked_job_runs_next_when_its_priority_is_raised(export, connect):
    worker = connect()
    *_, last = export.enqueue_many([{}] * 4)
    worker.claim()

    set_job_priorities([last.id], 100, actor="ada")
    worker.finish()

    assert worker.claim() == [last.id]


def test_maintenance_wakes_a_job_that_was_moved_below_the_bound(export, connect, rows):
    worker = connect()
    *_, last = export.enqueue_many([{}] * 4)
    worker.claim()
    running = worker.held
    rows.run("update pgbroker.job set claim_order = claim_order - interval '1 hour' where id = %s", last.id)

    assert worker.sweep() > 0
    assert worker.claim() == []
    assert worker.sweep() == 0
    worker.finish(*running)

    assert worker.claim() == [last.id]
