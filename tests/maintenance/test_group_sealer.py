"""Test GroupSealer, which seals or cancels run groups that aren't sealed by their deadline."""

from datetime import timedelta

import pytest

from django_pgbroker import job, open_group
from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.workflows import GroupSealer
from django_pgbroker.models import ArchivedJob, Job, RunGroup, RunGroupDelta
from django_pgbroker.registry import registry
from tests.messages import mentions


@pytest.fixture(autouse=True)
def pack(broker_database):
    yield job("tests.pack")(lambda: None)
    registry.forget("tests.pack")


def overdue(at_deadline, members=0, name="stream"):
    group = open_group(name, seal_by=timedelta(hours=1), at_deadline=at_deadline)
    for _ in range(members):
        group.enqueue("tests.pack")
    make_overdue(group)
    RunGroupDelta.objects.all().delete()
    return group


def make_overdue(group):
    RunGroup.objects.filter(id=group.id).update(seal_by="2026-01-02T03:04:05Z")


def tick(gateway, batch=100):
    with gateway.transaction():
        return GroupSealer().tick(gateway, batch)


def test_overdue_group_is_sealed_with_reason_and_members_are_kept(gateway):
    group = overdue("seal", 2)
    tick_result = tick(gateway)
    row = RunGroup.objects.get()
    assert (tick_result.moved, row.sealed_at is not None) == (1, True)
    assert mentions(row.reason, "pgbroker", "2026-01-02 03:04:05")
    assert set(Job.objects.values_list("state", flat=True)) == {JobState.PENDING}
    assert list(RunGroupDelta.objects.values_list("run_group_id", "members")) == [(group.id, 0)]
    assert tick(gateway).moved == 0


def test_cancel_policy_cancels_waiting_members_in_batches_then_seals(gateway):
    overdue("cancel", 5)
    running = Job.objects.earliest("id")
    Job.objects.filter(id=running.id).update(state=JobState.RUNNING, lease_token=7)

    assert (tick(gateway, 3).has_more, Job.objects.count(), RunGroup.objects.get().sealed_at) == (True, 2, None)
    tick(gateway, 3)

    row = RunGroup.objects.get()
    assert row.sealed_at is not None
    assert mentions(row.reason, "pgbroker", "2026-01-02 03:04:05")
    assert list(Job.objects.values_list("id", flat=True)) == [running.id]
    [(state, reason)] = set(ArchivedJob.objects.values_list("state", "reason"))
    assert state == JobState.CANCELLED
    assert mentions(reason, "pgbroker", "stream", "2026-01-02 03:04:05")
    assert sum(RunGroupDelta.objects.values_list("cancelled", flat=True)) == 4


def test_sealed_or_not_yet_due_group_is_unchanged(gateway):
    open_group("later")
    sealed = overdue("cancel", 1)
    sealed.seal()
    assert tick(gateway).moved == 0
    assert Job.objects.count() == 1


def test_group_locked_by_enqueue_is_handled_on_next_tick(gateway, other_gateway):
    group = overdue("cancel", 1)
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.run_group where id = %s for key share", [group.id])
        assert tick(gateway).moved == 0
    assert tick(gateway).moved == 2


def test_locked_member_keeps_group_open(gateway, other_gateway):
    group = overdue("cancel", 2)
    with other_gateway.transaction():
        other_gateway.connection.execute(
            "select from pgbroker.job where id = %s for update", [Job.objects.filter(run_group_id=group.id)[0].id]
        )
        assert tick(gateway).moved == 1
        assert RunGroup.objects.get().sealed_at is None
    tick(gateway)
    assert (Job.objects.count(), RunGroup.objects.get().sealed_at is None) == (0, False)


def test_overdue_group_is_logged_after_commit(gateway, caplog):
    overdue("seal")
    tick_result = tick(gateway)
    assert not caplog.records
    for report in tick_result.reports:
        report()
    [record] = caplog.records
    assert (record.event, record.fields) == ("group.overdue", {"run_group": "stream"})


def test_nested_groups_are_sealed_and_cancelled_with_parent(gateway):
    outer = open_group("outer")
    inner = open_group("inner", parent=outer, seal_by=timedelta(days=9))
    for group in (outer, inner):
        group.enqueue("tests.pack")
    make_overdue(outer)
    tick(gateway)
    assert not Job.objects.exists()
    assert not RunGroup.objects.filter(sealed_at=None).exists()
