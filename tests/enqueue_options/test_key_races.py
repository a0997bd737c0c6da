"""Keyed enqueues racing with other producers, claims, redrives and pruning."""

import json
from contextlib import ExitStack

import pytest
from django.db import connection, transaction

from django_pgbroker import Debounce, EnqueueConflict, JobState, Unique, edit_job, redrive_jobs
from django_pgbroker.maintenance.limits import JobKeyPruner
from django_pgbroker.models import Job
from django_pgbroker.store.claim import claim_one_job
from tests.enqueue_options.jobs import arguments_of, claim, move_to
from tests.maintenance.waiting import wait_until
from tests.operations.threads import in_thread
from tests.store.conftest import gate

__all__ = ["gate"]

REPLACING = [{"unique": Unique("{k}", on_conflict="replace")}, {"debounce": Debounce(0, key="{k}")}]


def run_in_thread(operation):
    with in_thread(operation) as (thread, results):
        thread.start()
    return results[0]


@pytest.mark.parametrize("is_bulk", [False, True])
@pytest.mark.parametrize("commits", [True, False])
def test_a_producer_waits_for_an_uncommitted_key(make, rows, commits, is_bulk):
    sync = make(unique=True)
    sync.enqueue().cancel(actor="test")
    second = (lambda: sync.enqueue_many([{}, {}])[0]) if is_bulk else sync.enqueue
    with in_thread(second) as (thread, results), transaction.atomic():
        sync.enqueue()
        thread.start()
        wait_until(rows.has_lock_waiter, "the second producer waits")
        transaction.set_rollback(not commits)
    assert (results[0].id, results[0].is_duplicate) == (Job.objects.get().id, commits)


@pytest.mark.parametrize("is_atomic", [False, True])
@pytest.mark.parametrize("commits", [True, False])
def test_a_list_of_new_keys_waits_for_an_uncommitted_key(make, rows, commits, is_atomic):
    sync = make(unique=True)
    sync.enqueue().cancel(actor="test")

    def second():
        with transaction.atomic() if is_atomic else ExitStack():
            return sync.enqueue_many([{"k": 2}, {"k": 3}])

    with in_thread(second) as (thread, results), transaction.atomic():
        sync.enqueue(3)
        thread.start()
        wait_until(rows.has_lock_waiter, "the second producer waits")
        transaction.set_rollback(not commits)

    assert [each.is_duplicate for each in results[0]] == [False, commits]
    assert {each.id for each in results[0]} == set(Job.objects.values_list("id", flat=True))


def test_duplicates_of_a_committed_job_do_not_wait_for_each_other(make):
    sync = make(unique=True)
    first = sync.enqueue()
    with transaction.atomic():
        assert sync.enqueue() == run_in_thread(sync.enqueue) == first


def test_a_producer_sees_a_job_that_was_redriven_while_it_waited(make, gateway, rows):
    sync = make(unique=True)
    move_to(gateway, dead := sync.enqueue(), "dead")
    with in_thread(sync.enqueue) as (thread, results), transaction.atomic():
        redrive_jobs(dead.id, actor="ada")
        thread.start()
        wait_until(rows.has_lock_waiter, "the producer waits")
    assert results == [dead]


@pytest.mark.parametrize("options", REPLACING)
def test_a_job_is_not_claimed_before_its_repeat_commits(make, gateway, options):
    index = make(**options)
    index.enqueue(v="old")
    job = Job.objects.get()
    with transaction.atomic():
        assert index.enqueue(v="new").is_duplicate
        assert claim(gateway, job) == []


@pytest.mark.parametrize("by_id", [False, True])
@pytest.mark.parametrize("options", [*REPLACING, {}], ids=["replace", "debounce", "edit"])
def test_a_claim_with_an_older_snapshot_does_not_get_the_old_arguments(make, gateway, gate, options, by_id):
    index = make(**options)
    index.enqueue(v="old")
    job = Job.objects.get()

    def take():
        taken = [claim_one_job(gateway, job.id, 1, 60)] if by_id else claim(gateway, job)
        return [json.loads(each.arguments) for each in taken if each]

    with gate.held(gateway, take) as raced:
        if options:
            assert index.enqueue(v="new").is_duplicate
            Job.objects.update(state=JobState.PENDING)  # Another worker promotes the job.
        else:
            edit_job(job.id, {"v": "new"}, actor="ada", reason="typo")
    assert raced.result() + take() == [{"v": "new"}]


def test_a_repeat_during_a_claim_creates_a_new_job(make, gateway, rows):
    index = make(debounce=Debounce(0, key="{k}"))
    first = index.enqueue(v="old")
    with in_thread(lambda: index.enqueue(v="new")) as (thread, results), gateway.transaction():
        claim(gateway, Job.objects.get())
        thread.start()
        wait_until(rows.has_lock_waiter, "the producer waits for the claim")
    assert (arguments_of(first), arguments_of(results[0])) == ({"v": "old"}, {"v": "new"})


def test_pruning_keeps_a_key_that_was_taken_after_its_snapshot(make, gateway, gate):
    sync = make(unique=True)
    sync.enqueue().cancel(actor="test")

    def prune():
        with gateway.transaction():
            return JobKeyPruner().tick(gateway, 100).moved

    with ExitStack() as after_commit, transaction.atomic():
        second = sync.enqueue()
        pruned = after_commit.enter_context(gate.held(gateway, prune))
    assert pruned.result() == 0
    assert sync.enqueue() == second


@pytest.mark.parametrize("items", [1, 2])
def test_a_key_taken_after_a_repeatable_read_snapshot_is_a_conflict(make, items):
    sync = make(unique=True)
    sync.enqueue(k=0)
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("set transaction isolation level repeatable read")
        assert Job.objects.count() == 1
        run_in_thread(sync.enqueue)
        with pytest.raises(EnqueueConflict):
            sync.enqueue_many([{}] * items)
        assert not sync.enqueue(k=2).is_duplicate
    assert Job.objects.count() == 3


def test_autocommit_is_not_affected_by_a_default_of_repeatable_read(make, rows):
    sync = make(unique=True)
    sync.enqueue(k=0)

    def enqueue():
        with connection.cursor() as cursor:
            cursor.execute("set default_transaction_isolation = 'repeatable read'")
        return sync.enqueue()

    with in_thread(enqueue) as (thread, results), transaction.atomic():
        first = sync.enqueue()
        thread.start()
        wait_until(rows.has_lock_waiter, "the second producer waits")
    assert results == [first]
