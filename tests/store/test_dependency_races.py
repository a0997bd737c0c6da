"""Test concurrent transactions on the same dependency, run group, signal or name."""

from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import pytest
from django.db import connection, transaction

from django_pgbroker import (
    CyclicDependency,
    Dependency,
    GroupSealed,
    JobHandle,
    NameTaken,
    job,
    open_group,
    send_signal,
)
from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.workflows import DeferredDependencyResolver, SignalSweeper
from django_pgbroker.models import Job, JobDependency, JobName, RunGroup, RunGroupDelta
from django_pgbroker.registry import registry
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.workflows.dependents import send_release_dependents
from tests.maintenance.waiting import wait_until
from tests.messages import mentions
from tests.store.jobs import completed

LATER = 3600


@pytest.fixture(autouse=True)
def pack(broker_database):
    yield job("shop.pack")(lambda: None)
    registry.forget("shop.pack")


@contextmanager
def blocked_in_thread(rows, operation: Callable[[], Any]) -> Iterator[Future[Any]]:
    """Run ``operation`` in a thread and enter the block once it waits for a lock. Yields its future."""

    def run() -> Any:
        try:
            return operation()
        finally:
            connection.close()

    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(run)
        wait_until(lambda: future.done() or rows.has_lock_waiter(), "it waits for a lock")
        assert not future.done(), f"it did not wait: {future.exception() or future.result()}"
        yield future
        future.exception(timeout=60)


def end_transaction(command: str) -> None:
    """Commit or roll back the current transaction and start a new one for the rest of the block."""
    with connection.cursor() as cursor:
        cursor.execute(f"{command}; begin")


def signal(name="approved"):
    return {"kind": "signal", "name": name, "deadline": LATER}


# Parent jobs


def test_enqueue_sees_parent_completed_while_it_waited(gateway, rows, job_rows, pack):
    claim = job_rows.claim_one(gateway)
    gateway.connection.execute("begin")
    assert not any(acknowledge_jobs(gateway, [completed(claim)]))
    send_release_dependents(gateway, [claim.id]).fetchall()
    with blocked_in_thread(rows, lambda: pack.using(depends_on=claim.id).enqueue()) as future:
        gateway.connection.execute("commit")
    child = future.result()
    assert child.status() is JobState.PENDING
    assert list(JobDependency.objects.values_list("depends_on_job_id", "satisfied")) == [(claim.id, True)]


def test_enqueue_blocks_child_if_parent_acknowledgement_rolls_back(gateway, rows, job_rows, pack):
    claim = job_rows.claim_one(gateway)
    gateway.connection.execute("begin")
    assert not any(acknowledge_jobs(gateway, [completed(claim)]))
    with blocked_in_thread(rows, lambda: pack.using(depends_on=claim.id).enqueue()) as future:
        gateway.connection.execute("rollback")
    assert future.result().status() is JobState.BLOCKED


def test_acknowledge_skips_parent_locked_by_enqueue_and_releases_later(gateway, job_rows, pack):
    claim = job_rows.claim_one(gateway)
    with transaction.atomic():
        child = pack.using(depends_on=claim.id).enqueue()
        assert acknowledge_jobs(gateway, [completed(claim)]).busy == {claim.id}
    with gateway.transaction():
        assert not any(acknowledge_jobs(gateway, [completed(claim)]))
        send_release_dependents(gateway, [claim.id]).fetchall()
    assert child.status() is JobState.PENDING


def test_acknowledge_skips_parent_locked_by_deferred_resolver(gateway, other_gateway, job_rows, pack):
    waiter = pack.using(depends_on=deferred("load")).enqueue()
    pack.using(key="load").enqueue()
    job_rows.rows.run("update pgbroker.job set job_type_id = %s where state = 0", job_rows.job_type)
    [claim] = job_rows.claim(other_gateway, 1)
    with gateway.transaction():
        assert DeferredDependencyResolver().tick(gateway, 10).moved == 1
        assert acknowledge_jobs(other_gateway, [completed(claim)]).busy == {claim.id}
    with other_gateway.transaction():
        assert not any(acknowledge_jobs(other_gateway, [completed(claim)]))
        send_release_dependents(other_gateway, [claim.id]).fetchall()
    assert waiter.status() is JobState.PENDING


def deferred(key):
    return Dependency({"kind": "job", "key": key}, deferred=True, deadline=LATER)


# Cycles


def test_second_of_two_concurrent_enqueues_forming_cycle_is_rejected(rows, pack):
    first, second = open_group("first"), open_group("second")
    with transaction.atomic():
        pack.using(group=first, depends_on=second).enqueue()
        with blocked_in_thread(rows, lambda: pack.using(group=second, depends_on=first).enqueue()) as future:
            end_transaction("commit")
    assert isinstance(future.exception(), CyclicDependency)
    assert Job.objects.count() == 1


def test_resolver_does_not_wait_for_enqueue_and_finds_cycle_next_tick(gateway, pack):
    group, other = open_group("group"), open_group("other")
    waiter = pack.using(group=other, depends_on=deferred("load")).enqueue()
    with transaction.atomic():
        pack.using(group=group, key="load", depends_on=other).enqueue()
        with gateway.transaction():
            assert DeferredDependencyResolver().tick(gateway, 10).moved == 0
    with gateway.transaction():
        assert DeferredDependencyResolver().tick(gateway, 10).moved == 1
    assert JobDependency.objects.get(job_id=waiter.id).reason.startswith("cyclic: job")


# Seals


def test_seal_waits_for_member_being_added(rows, pack):
    group = open_group("stream")
    with transaction.atomic():
        group.enqueue(pack)
        with blocked_in_thread(rows, group.seal) as future:
            assert RunGroup.objects.get().sealed_at is None
            end_transaction("commit")
    assert future.result() is True
    assert sum(RunGroupDelta.objects.values_list("members", flat=True)) == 1


def test_member_is_rejected_after_concurrent_seal_commits(rows, pack):
    group = open_group("stream")
    with transaction.atomic():
        group.seal()
        with blocked_in_thread(rows, lambda: group.enqueue(pack)) as future:
            end_transaction("commit")
    assert isinstance(future.exception(), GroupSealed)
    assert not Job.objects.exists()
    assert list(RunGroupDelta.objects.values_list("members", flat=True)) == [0]


def test_member_is_added_after_concurrent_seal_rolls_back(rows, pack):
    group = open_group("stream")
    with transaction.atomic():
        group.seal()
        with blocked_in_thread(rows, lambda: group.enqueue(pack)) as future:
            end_transaction("rollback")
    assert isinstance(future.result(), JobHandle)


def test_producers_add_to_same_group_without_blocking(other_gateway, pack):
    group = open_group("stream")
    with transaction.atomic(), ThreadPoolExecutor(1) as pool:
        group.enqueue(pack)
        pool.submit(lambda: (group.enqueue(pack), connection.close())).result(timeout=60)
    assert sum(RunGroupDelta.objects.values_list("members", flat=True)) == 2


# Signals


def test_send_signal_waits_for_concurrent_enqueue(rows, pack):
    with transaction.atomic():
        child = pack.using(depends_on=signal()).enqueue()
        with blocked_in_thread(rows, lambda: send_signal("approved")) as future:
            end_transaction("commit")
    assert future.result() is True
    assert child.status() is JobState.PENDING


def test_enqueue_sees_concurrently_sent_signal(rows, pack):
    with transaction.atomic():
        send_signal("approved")
        with blocked_in_thread(rows, lambda: pack.using(depends_on=signal()).enqueue()) as future:
            end_transaction("commit")
    assert future.result().status() is JobState.PENDING


def test_first_of_two_concurrent_senders_wins(rows, pack):
    with transaction.atomic():
        send_signal("approved", 1)
        with blocked_in_thread(rows, lambda: send_signal("approved", 2)) as future:
            end_transaction("commit")
    assert future.result() is False
    assert rows.one("select payload from pgbroker.signal") == 1


def test_concurrent_signals_for_one_job_are_both_delivered(gateway, rows, pack):
    child = pack.using(depends_on=[signal("approved"), signal("paid")]).enqueue()
    with transaction.atomic(), ThreadPoolExecutor(1) as pool:
        send_signal("approved")
        # The first transaction has locked the job's row.
        assert pool.submit(lambda: (send_signal("paid"), connection.close())[0]).result(timeout=60)
    assert child.status() is JobState.BLOCKED
    assert SignalSweeper().tick(gateway, 10).moved == 1
    assert child.status() is JobState.PENDING


# Names


def test_key_is_taken_after_concurrent_enqueue_commits(rows, pack):
    with transaction.atomic():
        first = pack.using(key="k").enqueue()
        with blocked_in_thread(rows, lambda: pack.using(key="k").enqueue()) as future:
            end_transaction("commit")
    assert isinstance(future.exception(), NameTaken)
    assert mentions(future.exception(), first.id)
    assert Job.objects.count() == JobName.objects.count() == 1


def test_key_is_free_after_concurrent_enqueue_rolls_back(rows, pack):
    with transaction.atomic():
        pack.using(key="k").enqueue()
        with blocked_in_thread(rows, lambda: pack.using(key="k").enqueue()) as future:
            end_transaction("rollback")
    assert JobName.objects.get().job_id == future.result().id


def test_a_group_name_is_taken_by_the_first_to_commit(rows):
    with transaction.atomic():
        open_group("daily")
        with blocked_in_thread(rows, lambda: open_group("daily")) as future:
            end_transaction("commit")
    assert isinstance(future.exception(), NameTaken)
    assert RunGroup.objects.count() == 1
