"""Pausing, resuming and deleting queues, and the audit entries written in the same transaction."""

import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from django.contrib.auth.models import AnonymousUser, Permission, User
from django.db import connection, transaction

from django_pgbroker import InvalidName, InvalidOption, UnknownQueue, pause_queue, resume_queue
from django_pgbroker.domain.errors import NotPermitted
from django_pgbroker.models import AuditEntry, Queue
from tests.factories import ArchivedJobFactory, ExecutionFactory, JobFactory, QueueFactory
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning
from tests.operations.threads import in_thread

PAGE = Path(__file__).parents[2] / "docs/run/incidents.md"

pytestmark = pytest.mark.django_db


@pytest.fixture
def queue():
    return QueueFactory(name="receipts")


def test_pause_records_actor_time_and_reason_and_is_audited(queue):
    assert pause_queue("receipts", actor="ada", reason="the printer burns", source="admin") is True

    queue.refresh_from_db()
    assert queue.paused_at is not None
    assert (queue.paused_by, queue.pause_reason) == ("ada", "the printer burns")
    entry = AuditEntry.objects.get()
    assert (entry.actor, entry.source, entry.action) == ("ada", "admin", "queue.pause")
    assert (entry.target, entry.reason) == ({"queue": "receipts"}, "the printer burns")
    assert entry.before == {"paused_at": None}
    assert entry.after["paused_at"]


def test_resuming_records_the_pause_it_ends(queue):
    pause_queue("receipts", actor="ada", reason="the printer burns")
    assert resume_queue("receipts", actor="grace") is True

    queue.refresh_from_db()
    assert (queue.paused_at, queue.paused_by, queue.pause_reason) == (None, None, None)
    entry = AuditEntry.objects.latest("id")
    assert (entry.actor, entry.source, entry.action) == ("grace", "code", "queue.resume")
    assert (entry.before["paused_by"], entry.before["pause_reason"]) == ("ada", "the printer burns")
    assert entry.after == {"paused_at": None}


def test_identical_second_pause_changes_nothing_and_is_not_audited(queue):
    pause_queue("receipts", actor="ada")
    first = Queue.objects.get(name="receipts").paused_at

    assert pause_queue("receipts", actor="grace") is False
    assert Queue.objects.get(name="receipts").paused_at == first
    assert AuditEntry.objects.count() == 1


def test_second_pause_with_new_reason_or_end_replaces_the_first(queue):
    until = datetime.now(UTC) + timedelta(hours=3)
    pause_queue("receipts", actor="ada", reason="the printer burns", until=until)
    first = Queue.objects.get(name="receipts")
    assert first.resume_at == until

    assert pause_queue("receipts", actor="ada", reason="the printer burns", until=until) is False
    assert pause_queue("receipts", actor="grace", reason="and the office") is True

    queue.refresh_from_db()
    assert (queue.paused_at, queue.paused_by, queue.pause_reason) == (first.paused_at, "grace", "and the office")
    assert queue.resume_at is None, "the second pause has no end"
    entry = AuditEntry.objects.latest("id")
    assert (entry.before["paused_by"], entry.before["pause_reason"]) == ("ada", "the printer burns")
    assert datetime.fromisoformat(entry.before["resume_at"]) == until
    assert (entry.after["paused_by"], entry.after["pause_reason"]) == ("grace", "and the office")
    assert entry.after["resume_at"] is None
    assert AuditEntry.objects.count() == 2


@pytest.mark.parametrize("until", [timedelta(minutes=5), 300, 300.0])
def test_until_accepts_a_duration(queue, until):
    pause_queue("receipts", actor="ada", until=until)
    queue.refresh_from_db()
    assert queue.resume_at - queue.paused_at == timedelta(minutes=5)
    assert AuditEntry.objects.get().after["resume_at"]


def test_duration_adds_an_end_to_an_indefinite_pause(queue):
    pause_queue("receipts", actor="ada")
    assert pause_queue("receipts", actor="ada", until=60) is True
    queue.refresh_from_db()
    assert queue.resume_at is not None
    assert resume_queue("receipts", actor="ada") is True
    queue.refresh_from_db()
    assert queue.resume_at is None


@pytest.mark.parametrize(
    "until", [0, -1, "tomorrow", True, datetime(2001, 1, 1, tzinfo=UTC), datetime(2999, 1, 1, tzinfo=UTC)]
)
def test_past_or_invalid_until_is_rejected(queue, until):
    with pytest.raises(InvalidOption, match="until"):
        pause_queue("receipts", actor="ada", until=until)
    assert not Queue.objects.filter(paused_at__isnull=False).exists()


@pytest.mark.parametrize("action", [pause_queue, resume_queue])
def test_user_without_permission_changes_nothing_and_is_not_audited(queue, action):
    if action is resume_queue:
        pause_queue("receipts", actor="ada")
    before = AuditEntry.objects.count()
    for user in (User.objects.create_user("eve"), AnonymousUser()):
        with pytest.raises(NotPermitted, match=r"'django_pgbroker\.pause_queue'"):
            action("receipts", actor=user)
    queue.refresh_from_db()
    assert queue.is_paused is (action is resume_queue)
    assert AuditEntry.objects.count() == before


def test_user_with_permission_is_recorded_as_actor(queue):
    ada = User.objects.create_user("ada")
    ada.user_permissions.add(Permission.objects.get(codename="pause_queue"))
    ada = User.objects.get(pk=ada.pk)
    assert pause_queue("receipts", actor=ada) is True
    assert resume_queue("receipts", actor=ada) is True
    assert set(AuditEntry.objects.values_list("actor", flat=True)) == {"ada"}


@pytest.mark.django_db(transaction=True)
def test_resume_does_not_see_uncommitted_pause(observer, second_alias):
    QueueFactory(name="receipts")
    with transaction.atomic():
        assert pause_queue("receipts", actor="ada") is True
        assert resume_queue("receipts", actor="grace", using=second_alias) is False
    assert Queue.objects.get(name="receipts").is_paused
    assert AuditEntry.objects.count() == 1


@pytest.mark.django_db(transaction=True)
def test_resume_waits_for_concurrent_pause_update_and_both_are_audited(observer):
    QueueFactory(name="receipts")
    assert pause_queue("receipts", actor="ada", reason="fire") is True
    with in_thread(lambda: resume_queue("receipts", actor="grace")) as (thread, results), transaction.atomic():
        pause_queue("receipts", actor="ada", reason="smoke")
        thread.start()
        waiting = "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and query like '%queue.resume%'"
        wait_until(lambda: observer.value(waiting), "the resume waits for the row lock")
    assert results == [True]
    assert not Queue.objects.get(name="receipts").is_paused
    entries = list(AuditEntry.objects.order_by("id").values_list("action", flat=True))
    assert entries == ["queue.pause", "queue.pause", "queue.resume"]
    assert AuditEntry.objects.latest("id").before["pause_reason"] == "smoke"


def test_resuming_unpaused_queue_changes_nothing_and_is_not_audited(queue):
    assert resume_queue("receipts", actor="ada") is False
    assert AuditEntry.objects.count() == 0


@pytest.mark.parametrize("action", [pause_queue, resume_queue])
def test_a_queue_that_does_not_exist_is_refused_with_the_closest_name(action, queue):
    with pytest.raises(UnknownQueue, match=mentioning("receits", "receipts")):
        action("receits", actor="ada")
    assert AuditEntry.objects.count() == 0


@pytest.mark.parametrize("name", ["a'b", "x; DROP TABLE y--", "%s", "two words", "", "a" * 101])
def test_invalid_queue_name_is_rejected(name):
    with pytest.raises(InvalidName):
        pause_queue(name, actor="ada")


@pytest.mark.parametrize(
    "options", [{"actor": ""}, {"actor": None}, {"actor": "a\x00"}, {"actor": "a", "reason": "x" * 201}]
)
def test_invalid_actor_or_reason_is_rejected(options, queue):
    with pytest.raises(InvalidOption):
        pause_queue("receipts", **options)
    assert Queue.objects.get(name="receipts").paused_at is None


def test_rollback_undoes_pause_and_audit_entry(queue):
    with transaction.atomic():
        pause_queue("receipts", actor="ada")
        transaction.set_rollback(True)

    assert Queue.objects.filter(name="receipts", paused_at__isnull=False).count() == 0
    assert AuditEntry.objects.count() == 0


@pytest.fixture
def run_documented_delete():
    """Return a function that runs the documented SQL for deleting a queue."""
    [block] = re.findall(r"```sql\nbegin;\n(.*?)commit;\n```", PAGE.read_text(encoding="utf-8"), re.DOTALL)

    def delete():
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute(block)

    return delete


def test_documented_sql_deletes_only_the_named_unused_queue(queue, run_documented_delete):
    QueueFactory(name="mial")
    run_documented_delete()
    assert not Queue.objects.filter(name="mial").exists()
    assert Queue.objects.filter(pk=queue.pk).exists()


@pytest.mark.parametrize("make", [JobFactory, ArchivedJobFactory, ExecutionFactory])
def test_documented_sql_keeps_queue_that_is_still_referenced(make, run_documented_delete):
    typo = QueueFactory(name="mial")
    make(queue=typo)
    run_documented_delete()
    assert Queue.objects.filter(pk=typo.pk).exists()
