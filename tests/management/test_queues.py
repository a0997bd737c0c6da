"""``pgbroker_queues``: list, pause, resume, set and purge."""

from datetime import UTC, datetime, timedelta

import pytest
from django.utils import timezone

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import AuditEntry, Job, Queue
from django_pgbroker.operations.actions import queues as queue_actions
from tests.factories import JobFactory, QueueFactory
from tests.management.commands import MALICIOUS_TEXTS, has_control_characters, make_user, run
from tests.messages import mentions

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def mail(broker_database):
    return QueueFactory(name="mail", ageing_seconds=60)


def queues(*arguments, **options):
    return run("pgbroker_queues", *arguments, **options)


def test_list_shows_counts_ageing_and_pause_details(mail):
    until = datetime(2999, 1, 2, 3, 4, 5, tzinfo=UTC)
    Queue.objects.filter(pk=mail.pk).update(
        pending_count=7, oldest_pending_at=timezone.now() - timedelta(minutes=3), running_count=1,
        scheduled_count=100_001, parked_count=0, blocked_count=0, paused_at=timezone.now(), paused_by="ada",
        pause_reason="the relay is down", resume_at=until,
    )  # fmt: skip
    QueueFactory(name="idle", ageing_seconds=10)
    assert queues("list").rows == [
        [
            "mail",
            "7",
            "3 min",
            "1",
            "100,000+",
            "0",
            "0",
            "60 s",
            "by ada",
            "2999-01-02T03:04:05Z",
            "the relay is down",
        ],
        ["idle", "?", "", "?", "?", "?", "?", "10 s", "", "", ""],
    ]
    [first, second] = queues("list", "--json").json["queues"]
    assert (first["name"], first["is_paused"], first["ageing_seconds"]) == ("mail", True, 60)
    assert first["resume_at"] == "2999-01-02T03:04:05+00:00"
    assert (second["name"], second["is_paused"], second["pending"]) == ("idle", False, None)
    assert "queue" in queues("list", terminal=True).out.splitlines()[0]


def test_empty_list_prints_a_notice_only_on_a_terminal():
    Queue.objects.all().delete()
    assert queues("list", terminal=True).is_empty_notice
    assert queues("list").rows == []
    assert queues("list", "--json").json == {"queues": []}


@pytest.mark.parametrize("text", MALICIOUS_TEXTS)
def test_control_characters_are_escaped(mail, text):
    Queue.objects.update(paused_at=timezone.now(), paused_by=text, pause_reason=text)
    for terminal in (True, False):
        ran = queues("list", terminal=terminal)
        assert ran.status == 0
        assert not has_control_characters(ran.out)
    assert len(queues("list").out.splitlines()) == 2


def test_timed_pause_and_resume_are_audited(mail):
    ran = queues("pause", "mail", "--reason", "the relay is down", "--until", "2h", "--json")
    assert ran.status == 0
    assert (ran.json["verb"], ran.json["changed"]) == ("queue.pause", 1)
    mail.refresh_from_db()
    assert mail.resume_at - mail.paused_at == timedelta(hours=2)
    assert mail.pause_reason == "the relay is down"
    assert mail.paused_by.startswith("system (")

    assert queues("resume", "mail").rows == [["mail", "changed", ""]]
    mail.refresh_from_db()
    assert not mail.is_paused
    assert list(AuditEntry.objects.order_by("id").values_list("action", "source")) == [
        ("queue.pause", "command"),
        ("queue.resume", "command"),
    ]
    assert mentions(queues("pause", "mail", terminal=True).out, "mail")


def test_action_that_changes_nothing_exits_with_status_5(mail):
    ran = queues("resume", "mail")
    assert (ran.status, mentions(ran.error, "mail")) == (5, True)
    queues("pause", "mail")
    ran = queues("pause", "mail")
    assert (ran.status, mentions(ran.error, "mail")) == (5, True)


@pytest.mark.parametrize("arguments", [["pause"], ["resume"], ["set", "--ageing", "5"], ["purge", "--yes"]])
def test_a_queue_that_does_not_exist_is_an_error_with_the_closest_name(arguments):
    ran = queues(arguments[0], "mial", *arguments[1:])
    assert ran.status == 1
    assert ran.code == "unknown_queue"
    assert mentions(ran.error, "mial", "mail")
    assert not AuditEntry.objects.exists()


@pytest.mark.parametrize(
    ("until", "why"),
    [("soon", "'soon'"), ("2026-11-30T08:00", "+01:00"), ("2001-01-01T00:00Z", "2001-01-01")],
)
def test_invalid_or_past_until_is_rejected(mail, until, why):
    ran = queues("pause", "mail", "--until", until)
    assert ran.status == 1
    assert why in ran.error
    mail.refresh_from_db()
    assert not mail.is_paused


ACTIONS = [
    (["pause"], "pause_queue"),
    (["resume"], "pause_queue"),
    (["set", "--ageing", "5"], "set_queue"),
    (["purge", "--yes"], "purge_queue"),
]


@pytest.mark.parametrize(
    ("arguments", "permission"), ACTIONS, ids=lambda value: value[0] if isinstance(value, list) else ""
)
@pytest.mark.parametrize("dry_run", [[], ["--dry-run"]], ids=["real", "dry-run"])
def test_actions_require_the_users_permission(mail, arguments, permission, dry_run):
    job = JobFactory(queue=mail, priority=10)
    if arguments == ["resume"]:
        Queue.objects.update(paused_at=timezone.now())
    make_user("eve")
    before = Queue.objects.values().get()
    ran = queues(arguments[0], "mail", *arguments[1:], *dry_run, "--as", "eve")
    assert ran.status == 4
    assert f"'django_pgbroker.{permission}'" in ran.error
    assert Queue.objects.values().get() == before
    assert Job.objects.get().claim_order == job.claim_order
    assert not AuditEntry.objects.exists()

    make_user("ada", permission)
    assert queues(arguments[0], "mail", *arguments[1:], *dry_run, "--as", "ada").status == 0
    assert set(AuditEntry.objects.values_list("actor", flat=True)) == (set() if dry_run else {"ada"})
    assert (Queue.objects.values().get() == before and Job.objects.count() == 1) is bool(dry_run)


def test_changing_ageing_reorders_jobs(mail):
    job = JobFactory(queue=mail, priority=10)
    assert queues("set", "mail", "--ageing", "10", "--dry-run").rows == [["mail", "would be changed", "0"]]
    assert Job.objects.get().claim_order == job.claim_order

    ran = queues("set", "mail", "--ageing", "10", "--json")
    assert ran.status == 0
    assert ran.json == {
        "verb": "queue.set", "is_dry_run": False, "is_changed": True, "reordered": 1, "is_complete": True,
    }  # fmt: skip
    assert Job.objects.get().claim_order == job.available_at - timedelta(seconds=100)
    ran = queues("set", "mail", "--ageing", "10")
    assert (ran.status, ran.rows) == (5, [["mail", "unchanged", "0"]])
    assert mentions(queues("set", "mail", "--ageing", "7", terminal=True).out, "mail", 7, 1)


def test_incomplete_reorder_is_reported(mail, other_gateway, monkeypatch):
    monkeypatch.setattr(queue_actions, "_PASS_WAIT_SECONDS", (0.0,))
    with other_gateway.transaction():
        other_gateway.connection.execute("update pgbroker.job set priority = 0 where false")
        ran = queues("set", "mail", "--ageing", "10")
    assert ran.status == 3
    assert ran.error
    mail.refresh_from_db()
    assert mail.ageing_seconds == 10


@pytest.mark.parametrize("dry_run", [[], ["--dry-run"]], ids=["real", "dry-run"])
def test_negative_ageing_is_rejected(mail, dry_run):
    ran = queues("set", "mail", "--ageing", "-1", *dry_run)
    assert (ran.status, ran.code) == (1, "invalid_option")
    assert mentions(ran.error, "ageing_seconds", -1)


def test_purge_needs_confirmation_and_cancels_only_pending_jobs(mail):
    pending = [JobFactory(queue=mail).pk for _ in range(3)]
    kept = JobFactory(queue=mail, state=JobState.SCHEDULED)
    other = JobFactory(queue=QueueFactory(name="other"))

    refused = queues("purge", "mail")
    assert refused.status == 4
    assert "--yes" in refused.error
    assert sorted(int(row[0]) for row in queues("purge", "mail", "--dry-run").rows) == pending
    assert Job.objects.count() == 5

    ran = queues("purge", "mail", "--yes", "--reason", "a typing error", "--json")
    assert (ran.status, ran.json["changed"]) == (0, 3)
    assert set(Job.objects.values_list("pk", flat=True)) == {kept.pk, other.pk}
    assert queues("purge", "mail", "--yes").status == 5
