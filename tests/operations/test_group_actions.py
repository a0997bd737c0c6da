"""Sealing, cancelling and redriving run groups, including nested groups, permissions and auditing."""

import threading

import pytest
from django.contrib.auth.models import Permission, User
from django.db import connection, transaction

from django_pgbroker.domain.errors import (
    ActionRefused,
    GroupNotFound,
    InvalidOption,
    NotPermitted,
)
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, RunGroup, RunGroupDelta
from django_pgbroker.operations.job_types import job
from django_pgbroker.operations.workflows import group_closing, group_members
from django_pgbroker.operations.workflows.group_actions import cancel_group, redrive_group, seal_group
from django_pgbroker.operations.workflows.run_groups import open_group
from django_pgbroker.registry import registry
from tests import factories
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning, mentions
from tests.operations.threads import in_thread

pytestmark = pytest.mark.django_db


@pytest.fixture
def group():
    return factories.RunGroupFactory(name="daily", unsealed=True)


def audited_actions():
    return list(AuditEntry.objects.order_by("pk").values_list("action", "count"))


def test_seal_is_idempotent_and_triggers_evaluation(group):
    assert seal_group("daily", actor="ada", reason="the import died") is True

    group.refresh_from_db()
    assert group.sealed_at is not None
    assert list(RunGroupDelta.objects.values_list("run_group", "members")) == [(group.pk, 0)]
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.target, entry.reason) == (
        "run_group.seal", {"run_group": group.pk, "name": "daily"}, "the import died",
    )  # fmt: skip
    assert seal_group(group.pk, actor="grace") is False
    assert len(audited_actions()) == 1


def test_cancel_seals_group_cancels_waiting_jobs_and_flags_running_jobs(group):
    waiting = factories.JobFactory.create_batch(3, run_group=group)
    blocked = factories.JobFactory(run_group=group, state=JobState.BLOCKED, unmet=1)
    running = factories.JobFactory(run_group=group, running=True)
    non_member = factories.JobFactory()
    factories.ArchivedJobFactory(run_group=group)

    report = cancel_group("daily", actor="ada", reason="wrong data")

    assert (report.changed, report.requested, report.refused) == (5, 1, 0)
    ended = ArchivedJob.objects.filter(pk__in=[job.pk for job in (*waiting, blocked)])
    [(state, reason)] = {(job.state, job.reason) for job in ended}
    assert state == JobState.CANCELLED
    assert mentions(reason, "ada", "wrong data")
    assert set(Job.objects.values_list("pk", "cancel_requested_by")) == {(running.pk, "ada"), (non_member.pk, None)}
    group.refresh_from_db()
    assert group.sealed_at is not None
    assert audited_actions() == [("run_group.cancel", 1), ("job.cancel", 1), ("job.cancel", 4)]


def test_cancel_and_redrive_include_nested_groups(group):
    inner = factories.RunGroupFactory(parent=group, unsealed=True)
    innermost = factories.RunGroupFactory(parent=inner)
    other = factories.RunGroupFactory(unsealed=True)
    for each in (inner, innermost, other):
        factories.JobFactory(run_group=each)

    assert cancel_group("daily", actor="ada").changed == 2
    assert [job.run_group_id for job in Job.objects.all()] == [other.pk]
    assert [each.pk for each in RunGroup.objects.filter(sealed_at=None)] == [other.pk]
    assert redrive_group("daily", actor="ada").changed == 2
    assert set(Job.objects.values_list("run_group", flat=True)) == {inner.pk, innermost.pk, other.pk}


def test_redrive_restores_only_failed_members_in_id_order(group, monkeypatch):
    monkeypatch.setattr(group_members, "SCANNED_MEMBERS", 2)
    monkeypatch.setattr(group_members, "BATCH", 1)
    dead = factories.ArchivedJobFactory(run_group=group, dead=True)
    factories.ArchivedJobFactory.create_batch(3, run_group=group)
    expired = factories.ArchivedJobFactory(run_group=group, state=JobState.EXPIRED)
    cancelled = factories.ArchivedJobFactory(run_group=group, state=JobState.CANCELLED)
    factories.ArchivedJobFactory(dead=True)

    report = redrive_group("daily", actor="ada", keep_attempts=True)

    assert report.ids == (dead.pk, expired.pk, cancelled.pk)
    assert set(Job.objects.values_list("pk", "attempt")) == {(dead.pk, 3), (expired.pk, 1), (cancelled.pk, 1)}
    assert ArchivedJob.objects.count() == 4


def test_action_with_nothing_to_do_is_refused_and_not_audited(group):
    with pytest.raises(ActionRefused, match=mentioning("daily", "dead")):
        redrive_group("daily", actor="ada")
    assert cancel_group("daily", actor="ada").changed == 1
    with pytest.raises(ActionRefused, match=mentioning("daily")):
        cancel_group("daily", actor="ada")
    with pytest.raises(GroupNotFound):
        cancel_group("weekly", actor="ada")
    with pytest.raises(InvalidOption):
        cancel_group(True, actor="ada")
    assert audited_actions() == [("run_group.cancel", 1)]


@pytest.mark.parametrize(
    ("act", "permission"),
    [(cancel_group, "cancel_run_group"), (redrive_group, "redrive_run_group"), (seal_group, "seal_run_group")],
)
def test_group_action_requires_only_its_own_permission(group, act, permission):
    factories.JobFactory(run_group=group)
    factories.ArchivedJobFactory(run_group=group, dead=True)
    with pytest.raises(NotPermitted, match=permission):
        act("daily", actor=User.objects.create_user("ada"))
    grace = User.objects.create_user("grace")
    grace.user_permissions.add(Permission.objects.get(codename=permission))

    assert act("daily", actor=grace)


def may_not_touch_mail(user, action, *, queue, tenant):
    return queue != "mail"


def test_members_in_forbidden_queues_are_reported_as_refused(group, settings):
    settings.PGBROKER = {"PERMISSION_HOOK": f"{__name__}.may_not_touch_mail"}
    mail = factories.JobFactory(run_group=group, queue=factories.QueueFactory(name="mail"))
    mine = factories.JobFactory(run_group=group)

    report = cancel_group("daily", actor=User.objects.create_superuser("ada"))

    assert (report.ids, [refusal.job_id for refusal in report.refusals]) == ((mine.pk,), [mail.pk])


@pytest.mark.django_db(transaction=True)
def test_seal_waits_for_transaction_that_adds_members(broker_database):
    group = factories.RunGroupFactory(unsealed=True)
    is_sealed = threading.Event()

    def seal():
        try:
            seal_group(group.pk, actor="ada")
            is_sealed.set()
        finally:
            connection.close()

    sealing = threading.Thread(target=seal)
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("select from pgbroker.run_group where sealed_at is null for key share")
        sealing.start()

        def is_blocked():
            cursor.execute("select count(*) from pg_locks where not granted")
            return cursor.fetchone()[0]

        wait_until(is_blocked, "the seal waits for the lock")
        assert not is_sealed.is_set()
        job = factories.JobFactory(run_group=group)
    sealing.join()

    assert is_sealed.is_set()
    assert cancel_group(group.pk, actor="ada").ids == (job.pk,)


@pytest.mark.django_db(transaction=True)
def test_cancel_leaves_a_locked_group_to_a_background_job_and_is_audited(broker_database, monkeypatch):
    monkeypatch.setattr(group_closing, "LOCK_TIMEOUT_MILLISECONDS", 50)
    group = factories.RunGroupFactory(unsealed=True)
    reports = []

    def cancel():
        try:
            reports.append(cancel_group(group.pk, actor="ada"))
        finally:
            connection.close()

    cancelling = threading.Thread(target=cancel)
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("select from pgbroker.run_group where sealed_at is null for key share")
        cancelling.start()
        cancelling.join()

    assert reports[0].background_job_id
    assert AuditEntry.objects.get().after == {"sealed": [group.pk]}


@pytest.mark.django_db(transaction=True)
def test_cancel_includes_concurrently_added_nested_group(broker_database, declare_outside):
    outer = open_group("outer")
    cancelling = in_thread(lambda: cancel_group("outer", actor="ada", reason="enough"))
    with cancelling as (thread, reports), transaction.atomic():
        inner = open_group("inner", parent=outer)
        member = inner.add(declare_outside.s())
        thread.start()
        wait_until(has_lock_waiter, "the cancel waits for the new group")

    [report] = reports
    assert report.ids == (member.id,)
    assert member.status() is JobState.CANCELLED
    assert not RunGroup.objects.filter(sealed_at=None).exists()


@pytest.fixture
def declare_outside():
    yield job("tests.outside")(lambda: None)
    registry.forget("tests.outside")


def has_lock_waiter():
    with connection.cursor() as cursor:
        cursor.execute("select count(*) from pg_locks where not granted")
        return cursor.fetchone()[0] > 0
