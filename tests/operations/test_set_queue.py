"""Changing a queue's ageing with ``set_queue()``, and reordering its jobs under concurrent activity."""

import threading
from datetime import timedelta

import pytest
from django.contrib.auth.models import User
from django.db import transaction
from django.db.models import F

from django_pgbroker import BrokerDatabaseError, InvalidOption, UnknownQueue
from django_pgbroker.domain.errors import NotPermitted
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import AuditEntry, Job, Queue
from django_pgbroker.operations.actions import queues
from django_pgbroker.operations.actions.queues import set_queue
from django_pgbroker.runtime.names import declare_names
from operations import jobs
from tests.factories import JobFactory, QueueFactory
from tests.messages import mentioning
from tests.operations.threads import in_thread

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def queue(broker_database):
    return QueueFactory(name="mail", ageing_seconds=60)


def misordered_jobs(queue="mail"):
    """Return the IDs of jobs whose claim order doesn't match their queue's ageing."""
    return [
        job.pk
        for job in Job.objects.filter(queue__name=queue).annotate(ageing=F("queue__ageing_seconds"))
        if job.claim_order != job.available_at - timedelta(seconds=job.priority * job.ageing)
    ]


def audited():
    return list(AuditEntry.objects.order_by("id").values_list("action", "before", "after", "count"))


def test_only_live_jobs_in_the_queue_are_reordered(queue, monkeypatch):
    monkeypatch.setattr(queues, "_REORDER_BATCH", 3)
    live = [JobState.PENDING, JobState.SCHEDULED, JobState.BLOCKED, JobState.PARKED]
    moved = [JobFactory(queue=queue, state=state, priority=p).pk for state in live for p in (-5, 10)]
    running = JobFactory(queue=queue, state=JobState.RUNNING, lease_token=7, priority=10)
    kept = JobFactory(queue=queue, priority=0)
    other = JobFactory(queue=QueueFactory(name="other"), priority=10)
    before = dict(Job.objects.values_list("pk", "claim_order"))

    change = set_queue("mail", ageing_seconds=10, actor="ada", reason="too slow", source="command")

    assert change == (True, len(moved) + 1, True)
    assert misordered_jobs() == []
    after = dict(Job.objects.values_list("pk", "claim_order"))
    assert {pk for pk in after if after[pk] != before[pk]} == {*moved, running.pk}
    assert after[kept.pk] == before[kept.pk]
    assert after[other.pk] == before[other.pk]
    assert Job.objects.get(pk=running.pk).lease_token == 7
    assert audited() == [
        ("queue.set", {"ageing_seconds": 60}, {"ageing_seconds": 10}, 1),
        ("queue.set", None, {"ageing_seconds": 10, "reordered": 9}, 9),
    ]
    entry = AuditEntry.objects.latest("id")
    assert (entry.actor, entry.source, entry.reason, entry.target) == ("ada", "command", "too slow", {"queue": "mail"})


@pytest.fixture
def first_pass_done(monkeypatch):
    """Return an event that is set after the first reordering pass."""
    event = threading.Event()

    def pass_over(*args):
        found = original(*args)
        event.set()
        return found

    original = queues._run_pass
    monkeypatch.setattr(queues, "_run_pass", pass_over)
    return event


def test_setting_same_value_finishes_interrupted_reordering(queue, monkeypatch):
    for _ in range(4):
        JobFactory(queue=queue, priority=10)
    batches = []

    def die(gateway, name, after, batch):
        if batches:
            raise KeyboardInterrupt
        batches.append(after)
        return original(gateway, name, after, batch)

    original = queues.reorder_jobs
    monkeypatch.setattr(queues, "_REORDER_BATCH", 2)
    monkeypatch.setattr(queues, "reorder_jobs", die)
    with pytest.raises(KeyboardInterrupt):
        set_queue("mail", ageing_seconds=10, actor="ada")
    monkeypatch.setattr(queues, "reorder_jobs", original)
    assert Queue.objects.get(name="mail").ageing_seconds == 10
    assert len(misordered_jobs()) == 2

    assert set_queue("mail", ageing_seconds=10, actor="ada") == (False, 2, True)
    assert misordered_jobs() == []
    assert set_queue("mail", ageing_seconds=10, actor="ada") == (False, 0, True)
    assert [entry[3] for entry in audited()] == [1, 2], "a call that changes nothing is not audited"


def test_job_enqueued_before_change_and_committed_after_it_is_reordered(first_pass_done):
    """The job was given the old ageing, and no statement can see it until it's committed."""
    with (
        in_thread(lambda: set_queue("mail", ageing_seconds=10, actor="ada")) as (setter, results),
        transaction.atomic(),
    ):
        jobs.add.using(queue="mail", priority=50).enqueue(1)
        setter.start()
        assert first_pass_done.wait(60), "the first pass finishes before the job is committed"
    assert results == [(True, 1, True)]
    assert misordered_jobs() == []


def test_wait_for_open_transaction_is_bounded(observer, second_alias, monkeypatch):
    monkeypatch.setattr(queues, "_PASS_WAIT_SECONDS", (0.0, 0.3))
    seen = JobFactory(queue=Queue.objects.get(name="mail"), priority=10)
    with transaction.atomic():
        jobs.add.using(queue="mail", priority=50).enqueue(1)
        assert set_queue("mail", ageing_seconds=10, actor="ada", using=second_alias) == (True, 1, False)
    assert seen.pk not in misordered_jobs()
    assert len(misordered_jobs()) == 1, "the job is visible only after the commit"
    assert set_queue("mail", ageing_seconds=10, actor="ada") == (False, 1, True)
    assert misordered_jobs() == []


def test_job_enqueued_after_change_uses_new_ageing():
    set_queue("mail", ageing_seconds=10, actor="ada")
    jobs.add.using(queue="mail", priority=50).enqueue(1)
    assert misordered_jobs() == []


def test_locked_job_is_reordered_in_a_later_pass(queue, observer, first_pass_done):
    job = JobFactory(queue=queue, priority=10)
    setting = in_thread(lambda: set_queue("mail", ageing_seconds=10, actor="ada"))
    with setting as (setter, results), observer.connection.transaction():
        observer.connection.execute("select 1 from pgbroker.job where id = %s for no key update", [job.pk])
        setter.start()
        assert first_pass_done.wait(60)
        assert misordered_jobs() == [job.pk]
    assert results == [(True, 1, True)]
    assert misordered_jobs() == []


def test_change_rolls_back_with_callers_transaction(queue):
    job = JobFactory(queue=queue, priority=10)
    with transaction.atomic():
        assert set_queue("mail", ageing_seconds=10, actor="ada") == (True, 1, False)
        transaction.set_rollback(True)
    assert Queue.objects.get(name="mail").ageing_seconds == 60
    assert Job.objects.get(pk=job.pk).claim_order == job.claim_order
    assert audited() == []


def test_ageing_setting_applies_only_to_new_queues(settings):
    set_queue("mail", ageing_seconds=10, actor="ada")
    settings.PGBROKER = {"QUEUES": {"mail": {"ageing_seconds": 5}, "fresh": {"ageing_seconds": 5}, "default": {}}}
    for name in ("mail", "fresh"):
        jobs.add.using(queue=name, priority=50).enqueue(1)
        declare_names("default", queues=[name])
    found = Queue.objects.filter(name__in=["mail", "fresh"]).values_list("name", "ageing_seconds")
    assert dict(found) == {"mail": 10, "fresh": 5}


@pytest.mark.parametrize("seconds", [-1, 1_000_001, 1.5, "10", None, True])
def test_invalid_ageing_is_rejected(seconds):
    with pytest.raises(InvalidOption, match=mentioning("ageing_seconds", "1,000,000")):
        set_queue("mail", ageing_seconds=seconds, actor="ada")
    assert Queue.objects.get(name="mail").ageing_seconds == 60


def test_a_queue_that_does_not_exist_is_refused_with_the_closest_name():
    with pytest.raises(UnknownQueue, match=mentioning("mial", "mail")):
        set_queue("mial", ageing_seconds=10, actor="ada")
    assert audited() == []


def test_user_without_permission_changes_nothing_and_is_not_audited(queue):
    job = JobFactory(queue=queue, priority=10)
    with pytest.raises(NotPermitted, match=mentioning("eve", "queue.set", "mail")):
        set_queue("mail", ageing_seconds=10, actor=User.objects.create_user("eve"))
    assert Queue.objects.get(name="mail").ageing_seconds == 60
    assert Job.objects.get(pk=job.pk).claim_order == job.claim_order
    assert audited() == []


def test_set_queue_in_failed_transaction_raises_database_error():
    with transaction.atomic():
        transaction.set_rollback(True)
        with pytest.raises(BrokerDatabaseError) as raised:
            set_queue("mail", ageing_seconds=10, actor="ada")
        assert isinstance(raised.value.__cause__, transaction.TransactionManagementError)
