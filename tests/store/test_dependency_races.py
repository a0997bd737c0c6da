"""Two transactions at one dependency, group, signal or name: one waits for the other, and nothing gets lost."""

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
from django_pgbroker.maintenance.deferred import DeferredResolver
from django_pgbroker.maintenance.signals import SignalSweeper
from django_pgbroker.models import Job, JobDependency, JobName, RunGroup, RunGroupDelta
from django_pgbroker.registry import registry
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.workflows.dependants import send_release_dependants
from tests.maintenance.waiting import wait_until
from tests.messages import mentions
from tests.store.jobs import completed

LATER = 3600


@pytest.fixture(autouse=True)
def pack(broker_database):
    yield job("shop.pack")(lambda: None)
    registry.forget("shop.pack")


@contextmanager
def beside(rows, operation: Callable[[], Any]) -> Iterator[Future[Any]]:
    """The operation in a thread, and the block while it waits for a lock; its answer is there after the block."""

    def run() -> Any:
        try:
            return operation()
        finally:
            connection.close()

    with ThreadPoolExecutor(1) as pool:
        answer = pool.submit(run)
        wait_until(lambda: answer.done() or rows.has_lock_waiter(), "it waits for a lock")
        assert not answer.done(), f"it did not wait: {answer.exception() or answer.result()}"
        yield answer
        answer.exception(timeout=60)


def end_with(verdict: str) -> None:
    """End the transaction of the block now, while the other one waits for it; the rest of the block is a new one."""
    with connection.cursor() as cursor:
        cursor.execute(f"{verdict}; begin")


def signal(name="approved"):
    return {"kind": "signal", "name": name, "deadline": LATER}


# The parent


def test_a_parent_that_is_completed_while_the_enqueue_waits_for_it_is_found_completed(gateway, rows, shop, pack):
    claim = shop.claim_one(gateway)
    gateway.connection.execute("begin")
    assert not any(acknowledge_jobs(gateway, [completed(claim)]))
    send_release_dependants(gateway, [claim.id]).fetchall()
    with beside(rows, lambda: pack.using(depends_on=claim.id).enqueue()) as answer:
        gateway.connection.execute("commit")
    child = answer.result()
    assert child.status() is JobState.PENDING
    assert list(JobDependency.objects.values_list("depends_on_job_id", "satisfied")) == [(claim.id, True)]


def test_a_parent_whose_acknowledge_is_rolled_back_while_the_enqueue_waits_is_waited_for(gateway, rows, shop, pack):
    claim = shop.claim_one(gateway)
    gateway.connection.execute("begin")
    assert not any(acknowledge_jobs(gateway, [completed(claim)]))
    with beside(rows, lambda: pack.using(depends_on=claim.id).enqueue()) as answer:
        gateway.connection.execute("rollback")
    assert answer.result().status() is JobState.BLOCKED


def test_an_acknowledge_waits_for_no_producer_and_releases_the_child_with_the_next_turn(gateway, shop, pack):
    claim = shop.claim_one(gateway)
    with transaction.atomic():
        child = pack.using(depends_on=claim.id).enqueue()
        assert acknowledge_jobs(gateway, [completed(claim)]).busy == {claim.id}
    with gateway.transaction():
        assert not any(acknowledge_jobs(gateway, [completed(claim)]))
        send_release_dependants(gateway, [claim.id]).fetchall()
    assert child.status() is JobState.PENDING


def test_an_acknowledge_finds_a_parent_busy_whose_reference_is_just_being_resolved(gateway, rival, shop, pack):
    waiter = pack.using(depends_on=deferred("load")).enqueue()
    pack.using(key="load").enqueue()
    shop.rows.run("update pgbroker.job set job_type_id = %s where state = 0", shop.job_type)
    [claim] = shop.claim(rival, 1)
    with gateway.transaction():
        assert DeferredResolver().tick(gateway, 10).moved == 1
        assert acknowledge_jobs(rival, [completed(claim)]).busy == {claim.id}
    with rival.transaction():
        assert not any(acknowledge_jobs(rival, [completed(claim)]))
        send_release_dependants(rival, [claim.id]).fetchall()
    assert waiter.status() is JobState.PENDING


def deferred(key):
    return Dependency({"kind": "job", "key": key}, deferred=True, deadline=LATER)


# Circles


def test_of_two_members_that_close_a_circle_at_the_same_time_the_second_is_refused(rows, pack):
    first, second = open_group("first"), open_group("second")
    with transaction.atomic():
        pack.using(group=first, depends_on=second).enqueue()
        with beside(rows, lambda: pack.using(group=second, depends_on=first).enqueue()) as answer:
            end_with("commit")
    assert isinstance(answer.exception(), CyclicDependency)
    assert Job.objects.count() == 1


def test_the_duty_waits_for_no_producer_and_finds_the_circle_on_its_next_round(gateway, pack):
    group, other = open_group("group"), open_group("other")
    waiter = pack.using(group=other, depends_on=deferred("load")).enqueue()
    with transaction.atomic():
        pack.using(group=group, key="load", depends_on=other).enqueue()
        with gateway.transaction():
            assert DeferredResolver().tick(gateway, 10).moved == 0
    with gateway.transaction():
        assert DeferredResolver().tick(gateway, 10).moved == 1
    assert JobDependency.objects.get(job_id=waiter.id).reason.startswith("cyclic: job")


# Seals


def test_a_seal_waits_for_the_member_that_is_being_added(rows, pack):
    group = open_group("stream")
    with transaction.atomic():
        group.enqueue(pack)
        with beside(rows, group.seal) as answer:
            assert RunGroup.objects.get().sealed_at is None
            end_with("commit")
    assert answer.result() is True
    assert sum(RunGroupDelta.objects.values_list("members", flat=True)) == 1


def test_a_member_that_waits_for_a_seal_is_refused(rows, pack):
    group = open_group("stream")
    with transaction.atomic():
        group.seal()
        with beside(rows, lambda: group.enqueue(pack)) as answer:
            end_with("commit")
    assert isinstance(answer.exception(), GroupSealed)
    assert not Job.objects.exists()
    assert list(RunGroupDelta.objects.values_list("members", flat=True)) == [0]


def test_a_member_that_waits_for_a_seal_that_is_rolled_back_is_added(rows, pack):
    group = open_group("stream")
    with transaction.atomic():
        group.seal()
        with beside(rows, lambda: group.enqueue(pack)) as answer:
            end_with("rollback")
    assert isinstance(answer.result(), JobHandle)


def test_two_producers_add_to_one_group_side_by_side(rival, pack):
    group = open_group("stream")
    with transaction.atomic(), ThreadPoolExecutor(1) as pool:
        group.enqueue(pack)
        pool.submit(lambda: (group.enqueue(pack), connection.close())).result(timeout=60)
    assert sum(RunGroupDelta.objects.values_list("members", flat=True)) == 2


# Signals


def test_a_signal_waits_for_the_job_that_is_about_to_wait_for_it(rows, pack):
    with transaction.atomic():
        child = pack.using(depends_on=signal()).enqueue()
        with beside(rows, lambda: send_signal("approved")) as answer:
            end_with("commit")
    assert answer.result() is True
    assert child.status() is JobState.PENDING


def test_a_job_that_waits_for_the_sender_finds_the_signal(rows, pack):
    with transaction.atomic():
        send_signal("approved")
        with beside(rows, lambda: pack.using(depends_on=signal()).enqueue()) as answer:
            end_with("commit")
    assert answer.result().status() is JobState.PENDING


def test_of_two_senders_the_first_to_commit_counts(rows, pack):
    with transaction.atomic():
        send_signal("approved", 1)
        with beside(rows, lambda: send_signal("approved", 2)) as answer:
            end_with("commit")
    assert answer.result() is False
    assert rows.one("select payload from pgbroker.signal") == 1


def test_two_signals_for_one_job_at_the_same_time_both_count_in_the_end(gateway, rows, pack):
    child = pack.using(depends_on=[signal("approved"), signal("paid")]).enqueue()
    with transaction.atomic(), ThreadPoolExecutor(1) as pool:
        send_signal("approved")
        # its row is held by the first one
        assert pool.submit(lambda: (send_signal("paid"), connection.close())[0]).result(timeout=60)
    assert child.status() is JobState.BLOCKED
    assert SignalSweeper().tick(gateway, 10).moved == 1
    assert child.status() is JobState.PENDING


# Names


def test_a_key_that_another_transaction_is_about_to_give_is_waited_for_and_taken(rows, pack):
    with transaction.atomic():
        first = pack.using(key="k").enqueue()
        with beside(rows, lambda: pack.using(key="k").enqueue()) as answer:
            end_with("commit")
    assert isinstance(answer.exception(), NameTaken)
    assert mentions(answer.exception(), first.id)
    assert Job.objects.count() == JobName.objects.count() == 1


def test_a_key_whose_giver_rolls_back_is_free(rows, pack):
    with transaction.atomic():
        pack.using(key="k").enqueue()
        with beside(rows, lambda: pack.using(key="k").enqueue()) as answer:
            end_with("rollback")
    assert JobName.objects.get().job_id == answer.result().id


def test_a_group_name_is_taken_by_the_first_to_commit(rows):
    with transaction.atomic():
        open_group("daily")
        with beside(rows, lambda: open_group("daily")) as answer:
            end_with("commit")
    assert isinstance(answer.exception(), NameTaken)
    assert RunGroup.objects.count() == 1
