"""Test that a transaction takes a bounded number of advisory locks for signals and tenants, and loses no signal."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import connection, transaction
from operations.jobs import add

from django_pgbroker import enqueue_many, open_group, send_signal
from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.workflows import SignalSweeper
from django_pgbroker.operations.workflows.signal_locks import MAX_SIGNAL_LOCKS
from django_pgbroker.store.workflows.dependencies import try_lock_dependencies_of_tenant
from django_pgbroker.store.workflows.dependents import fail_overdue_edges
from tests.operations.test_signals import approval
from tests.store.test_dependency_races import blocked_in_thread, end_transaction

pytestmark = pytest.mark.usefixtures("broker_database")


def count_locks():
    with connection.cursor() as cursor:
        cursor.execute(
            "select count(distinct objid) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()"
        )
        return cursor.fetchone()[0]


def wait_for(name):
    return add.using(depends_on=approval(name)).enqueue(1)


def use_up_locks(count=MAX_SIGNAL_LOCKS):
    enqueue_many([add.using(depends_on=approval(f"order-{number}")).s(number) for number in range(count)])


def in_another_transaction(operation):
    def run():
        try:
            return operation()
        finally:
            connection.close()

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(run).result(timeout=60)


@pytest.mark.slow
def test_15_000_jobs_in_one_transaction_can_each_wait_for_their_own_signal():
    with transaction.atomic():
        use_up_locks(15_000)
        assert count_locks() == MAX_SIGNAL_LOCKS

    assert send_signal("order-14999")


@pytest.mark.parametrize("operation", [wait_for, send_signal])
def test_the_limit_covers_all_calls_of_a_transaction(operation):
    with transaction.atomic():
        for number in range(MAX_SIGNAL_LOCKS + 5):
            operation(f"order-{number}")
        assert count_locks() == MAX_SIGNAL_LOCKS
        assert len(connection.run_on_commit) <= 4


def test_repeats_rollbacks_and_earlier_transactions_do_not_use_up_limit():
    use_up_locks()
    with transaction.atomic():
        with transaction.atomic():
            use_up_locks()
            transaction.set_rollback(True)
        for _ in range(MAX_SIGNAL_LOCKS):
            wait_for("approved")
        wait_for("paid")
        assert count_locks() == 2


def test_signal_sent_during_unlocked_waiter_transaction_arrives_on_commit():
    with transaction.atomic():
        use_up_locks()
        child = wait_for("paid")
        assert in_another_transaction(lambda: send_signal("paid"))

    assert child.status() is JobState.PENDING


def test_job_enqueued_during_unlocked_send_is_unblocked_on_commit():
    with transaction.atomic():
        use_up_locks()
        send_signal("paid")
        child = in_another_transaction(lambda: wait_for("paid"))
        assert child.status() is JobState.BLOCKED

    assert child.status() is JobState.PENDING


def test_missed_signal_is_delivered_by_maintenance_after_deadline(gateway, rows):
    def send_without_a_lock():
        with transaction.atomic():
            use_up_locks()
            send_signal("paid")

    wait_for("something else")
    with transaction.atomic():
        child = wait_for("paid")
        in_another_transaction(send_without_a_lock)
    rows.run("update pgbroker.job_dependency set deadline_at = pgbroker.clock() where signal = 'paid'")

    assert fail_overdue_edges(gateway, 10).edges == 0
    assert SignalSweeper().tick(gateway, 10).moved == 1
    assert child.status() is JobState.PENDING


def test_a_sender_of_the_previous_release_still_waits_for_a_waiter(other_gateway):
    with transaction.atomic():
        wait_for("paid")
        locked = "select pg_try_advisory_xact_lock(hashtextextended('pgbroker.signal default paid', 0))"
        assert other_gateway.connection.execute(locked).fetchone() == (False,)


def test_global_cycle_check_lock_replaces_tenant_locks_beyond_limit(gateway, rows, monkeypatch):
    def prepare(tenant):
        parent, group = add.using(tenant=tenant).enqueue(1), open_group(tenant, tenant=tenant)
        return lambda: add.using(depends_on=parent, group=group, tenant=tenant).enqueue(2)

    monkeypatch.setattr("django_pgbroker.store.workflows.dependencies._MAX_TENANT_LOCKS", 2)
    *own, other = [prepare(f"tenant-{number}") for number in range(6)]
    with transaction.atomic():
        own[0]()
        assert try_lock_dependencies_of_tenant(gateway, "tenant-4")
        for add_member in own:
            add_member()
        assert count_locks() == 3
        assert not try_lock_dependencies_of_tenant(gateway, "tenant-4")
        with blocked_in_thread(rows, other) as answer:
            end_transaction("commit")

    assert answer.exception() is None
