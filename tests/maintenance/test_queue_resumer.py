"""Test QueueResumer, which resumes queues when their pause expires."""

import logging

import pytest
from django.db import transaction

from django_pgbroker import pause_queue
from django_pgbroker.maintenance.queues import QueueResumer
from django_pgbroker.maintenance.runner import TaskReport
from django_pgbroker.models import AuditEntry, Queue
from tests.maintenance.test_runner import run_once


@pytest.fixture
def queues(rows):
    for name in ("due", "later", "open"):
        rows.queue(name)
    pause_queue("due", actor="ada", reason="the relay is down", until=3600)
    pause_queue("later", actor="ada", until=3600)
    pause_queue("open", actor="ada")
    rows.run("update pgbroker.queue set resume_at = now() - interval '1 s' where name = 'due'")


def paused():
    return set(Queue.objects.filter(paused_at__isnull=False).values_list("name", flat=True))


def test_only_expired_pause_is_resumed_audited_and_woken(queues, gateway):
    tick_result = QueueResumer().tick(gateway, batch=10)

    assert (tick_result.moved, tick_result.has_more, tick_result.woken_queues) == (1, False, {"due"})
    assert paused() == {"later", "open"}
    queue = Queue.objects.get(name="due")
    assert (queue.paused_by, queue.pause_reason, queue.resume_at) == (None, None, None)
    entry = AuditEntry.objects.latest("id")
    assert (entry.actor, entry.source, entry.action) == ("pgbroker", "duty", "queue.resume")
    assert entry.target == {"queue": "due"}
    assert (entry.before["paused_by"], entry.before["pause_reason"]) == ("ada", "the relay is down")
    assert entry.after == {"paused_at": None}
    assert QueueResumer().tick(gateway, batch=10).moved == 0


def test_resume_is_logged_and_notified_after_commit(queues, notified_queues, caplog):
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        assert run_once(QueueResumer) == [TaskReport("resumer", 1)]
    [record] = [each for each in caplog.records if each.event == "queue.resumed"]
    assert record.fields == {"queue": "due"}
    assert notified_queues() == {"due"}


@pytest.mark.django_db(transaction=True)
def test_pause_being_extended_is_not_resumed(queues, gateway):
    with transaction.atomic():
        pause_queue("due", actor="grace", reason="still down", until=3600)
        assert QueueResumer().tick(gateway, batch=10).moved == 0, "it neither waits nor resumes"
    assert QueueResumer().tick(gateway, batch=10).moved == 0
    assert paused() == {"due", "later", "open"}


@pytest.mark.django_db(transaction=True)
def test_concurrent_ticks_resume_queue_once(queues, gateway, other_gateway):
    with gateway.transaction():
        assert QueueResumer().tick(gateway, batch=10).moved == 1
        assert QueueResumer().tick(other_gateway, batch=10).moved == 0
    assert AuditEntry.objects.filter(action="queue.resume").count() == 1
