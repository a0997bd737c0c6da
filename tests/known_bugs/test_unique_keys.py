"""The bug cases about unique and debounced jobs."""

from threading import Barrier

import pytest
from django.contrib.auth.models import Group
from django.db import connection, transaction

from django_pgbroker import (
    Debounce,
    EnqueueConflict,
    InvalidPayload,
    JobState,
    Unique,
    discard_jobs,
    retry_jobs,
)
from django_pgbroker.models import ArchivedJob, Execution, Job, JobKey
from tests.enqueue_options.jobs import move_to
from tests.known_bugs import jobs
from tests.known_bugs.test_localized_errors import TEXTS, failing_clock
from tests.maintenance.waiting import wait_until
from tests.operations.conftest import second_alias
from tests.operations.threads import in_thread

__all__ = ["second_alias"]

pytestmark = pytest.mark.usefixtures("broker_database")


def together(*operations):
    """Run each operation on its own connection, and return the results."""
    if not operations:
        return []
    with in_thread(operations[0]) as (thread, answers):
        thread.start()
        others = together(*operations[1:])
    return [answers[0], *others]


@pytest.mark.parametrize("options", [{"unique": True}, {"debounce": Debounce(3600)}])
def test_bulk_enqueues_of_the_same_keys_in_opposite_order_do_not_deadlock(declare, options):
    sync = declare("tests.sync", **options)(lambda turn, k: None)
    sync.enqueue(-1, 0)
    rounds, keys, barrier = 15, range(200), Barrier(2, timeout=30)

    def produce(order):
        handles = []
        for turn in range(rounds):
            barrier.wait()
            with transaction.atomic():
                handles += sync.enqueue_many({"turn": turn, "k": k} for k in order)
        return handles

    up, down = together(lambda: produce(keys), lambda: produce(keys[::-1]))

    assert set(up) == set(down)
    assert sum(not each.is_duplicate for each in up + down) == Job.objects.count() - 1 == rounds * len(keys)


def test_a_keyed_enqueue_on_another_alias_leaves_the_callers_transaction_alone(declare, second_alias):
    sync = declare("tests.sync", debounce=Debounce(60))(lambda: None).using(using=second_alias)
    with transaction.atomic():
        session = connection.connection
        assert sync.enqueue() == sync.enqueue()
        Group.objects.create(name="kept")
        assert connection.connection is session
    assert (Group.objects.count(), Job.objects.count()) == (1, 1)


def test_nul_in_a_unique_key_is_refused_and_leaves_the_transaction_usable(declare):
    sync = declare("tests.sync", unique=Unique("{k}"))(lambda k: None)
    with transaction.atomic():
        with pytest.raises(InvalidPayload):
            sync.enqueue("a\0b")
        assert not sync.enqueue("ab").is_duplicate


def test_one_bad_item_in_a_keyed_bulk_enqueue_stores_no_job_and_no_key(declare):
    sync = declare("tests.sync", unique=True)(lambda value: None)
    with pytest.raises(InvalidPayload) as raised:
        sync.enqueue_many({"value": value} for value in [*range(99), object()])
    assert (raised.value.index, Job.objects.count(), JobKey.objects.count()) == (99, 0, 0)


@pytest.mark.parametrize("items", [1, 2])
@pytest.mark.parametrize("sqlstate", ["40001", "40P01"])
def test_a_keyed_enqueue_fails_with_the_same_error_in_another_language(declare, rows, sqlstate, items):
    sync = declare("tests.sync", unique=True)(lambda: None)
    with transaction.atomic():
        with failing_clock(rows, sqlstate, TEXTS[2]), pytest.raises(EnqueueConflict, match=TEXTS[2]):
            sync.enqueue_many([{}] * items)
        assert not sync.enqueue().is_duplicate


def test_a_dead_or_discarded_job_frees_its_key(declare, run_until_empty):
    fail = declare("tests.fail", unique=True, max_attempts=2)(lambda: 1 / 0)
    first = fail.enqueue()
    run_until_empty()
    second = fail.enqueue()
    discard_jobs(first.id, actor="ada")
    assert fail.enqueue() == second != first


@pytest.mark.slow
@pytest.mark.expects_errors("job.dead")
def test_a_job_that_dies_with_its_worker_frees_its_key(start_process, tracker, rows):
    arguments = ("--concurrency", "1", "--settings", "tests.known_bugs.settings")
    worker = start_process(*arguments)
    first = tracker.enqueue(jobs.hang_uniquely)
    wait_until(lambda: rows.one("select count(*) from effect"), "the handler runs")
    assert jobs.hang_uniquely.enqueue() == first

    worker.kill()
    rows.run("update pgbroker.job set lease_expires_at = now()")
    start_process(*arguments, "--queues", "other")

    wait_until(lambda: first.status() is JobState.DEAD, "the job is reclaimed")
    assert not jobs.hang_uniquely.enqueue().is_duplicate


def test_a_retry_does_not_collide_with_a_job_enqueued_while_it_ran(declare, start, gate):
    @declare(debounce=Debounce(0, key="{k}"))
    def index(k, revision, ctx):
        if (revision, ctx.attempt) == (1, 1):
            gate.wait()
            raise RuntimeError
        return revision

    first = index.enqueue(1, revision=1)
    start(concurrency=1)
    gate.wait_until_arrived()
    second = index.enqueue(1, revision=2)
    gate.open()

    wait_until(lambda: not Job.objects.exists(), "both jobs have finished")
    assert (first.result(), second.result()) == (1, 2)
    assert not index.enqueue(1, revision=3).is_duplicate


def test_a_manual_retry_into_a_held_key_leaves_a_dead_letter(declare, gateway):
    sync = declare("tests.sync", unique=True)(lambda: None)
    move_to(gateway, first := sync.enqueue(), "dead")
    second = sync.enqueue()

    assert retry_jobs(first.id, actor="ada").refused == 1
    assert (first.status(), second.status()) == (JobState.DEAD, JobState.PENDING)


@pytest.mark.filterwarnings("ignore:A duplicate")
def test_duplicates_never_change_a_running_job(declare, start, gate):
    @declare(unique=Unique("{k}"))
    def sync(k, value):
        gate.wait()
        return value

    first = sync.enqueue(1, "first")
    start()
    gate.wait_until_arrived()

    def repeat():
        return {sync.using(priority=number).enqueue(1, number) for number in range(25)}

    assert together(*[repeat] * 4) == [{first}] * 4
    gate.open()
    wait_until(lambda: first.status().is_finished, "the job has finished")
    done = ArchivedJob.objects.get()
    assert (done.result, done.arguments["value"], done.priority, Execution.objects.count()) == ("first", "first", 0, 1)


def test_a_debounced_job_sees_every_change_that_was_committed_with_a_repeat(declare, start):
    seen = set()

    @declare(debounce=Debounce(0, key="{k}"))
    def index(k, name):
        assert Group.objects.filter(name=name).exists()
        seen.update(Group.objects.values_list("name", flat=True))

    def produce(producer):
        for number in range(15):
            with transaction.atomic():
                name = Group.objects.create(name=f"{producer} {number}").name
                index.enqueue(1, name)
            wait_until(lambda name=name: name in seen, "the change is indexed")

    start()
    together(*(lambda producer=producer: produce(producer) for producer in range(3)))
    assert not Execution.objects.filter(error_class__isnull=False).exists()
