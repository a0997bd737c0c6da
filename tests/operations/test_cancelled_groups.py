"""Cancelling a run group never marks it completed, regardless of its completion policy and progress."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import pytest
from django.db import connection, transaction

from django_pgbroker import (
    ActionRefused,
    GroupSealed,
    at_least,
    cancel_group,
    enqueue,
    open_group,
    redrive_group,
    redrive_jobs,
    run_group,
    seal_group,
    share,
)
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.models import ArchivedJob, AuditEntry, RunGroup
from django_pgbroker.operations.workflows import group_closing, group_members
from django_pgbroker.store.workflows.run_groups import begin_seal
from tests.fixtures.schedules import JOB
from tests.maintenance.test_group_sealer import make_overdue, tick
from tests.maintenance.waiting import wait_until
from tests.messages import mentions
from tests.operations.dependency_helpers import finish
from tests.operations.test_nested_redrive import run_maintenance_until_idle

pytestmark = pytest.mark.usefixtures("schedules")


def status_after_failing(group):
    """Return the status of a group that has failed for its dependents, and for workers that only know that state."""
    assert RunGroup.objects.get(pk=group.id).state == GroupState.FAILED
    return group.status()


@pytest.fixture(params=["operator", "deadline"])
def cancel(request, gateway):
    def cancel(group):
        if request.param == "operator":
            cancel_group(group.id, actor="ada", reason="wrong data")
        else:
            make_overdue(group)
            tick(gateway)
        run_maintenance_until_idle(gateway)

    return cancel


@pytest.mark.parametrize(
    ("completion", "completed"),
    [("all", 0), ("all", 2), ("any", 1), ("all_finished", 1), (at_least(1), 1), (share(0.5), 1)],
)
def test_cancelled_unsealed_group_fails_even_if_all_members_completed(cancel, completion, completed):
    group = open_group("payouts", completion=completion)
    for _ in range(completed):
        finish(group.enqueue(JOB, {}))
    receipt = enqueue(JOB, {}, depends_on=group)

    cancel(group)

    assert (status_after_failing(group), receipt.status()) == (GroupState.CANCELLED, JobState.CANCELLED)
    assert mentions(ArchivedJob.objects.get(pk=receipt.id).reason, "payouts", RunGroup.objects.get().reason)


def test_cancel_fails_nested_groups_unless_already_completed(cancel, gateway):
    outer = open_group("payouts")
    unsealed, lenient, done = (open_group(name, parent=outer, completion="all_finished") for name in "abc")
    lenient.enqueue(JOB, {})
    lenient.seal()
    finish(done.enqueue(JOB, {}), JobState.DEAD)
    done.seal()
    run_maintenance_until_idle(gateway)

    cancel(outer)

    assert [status_after_failing(each) for each in (outer, unsealed, lenient)] == [GroupState.CANCELLED] * 3
    assert done.status() is GroupState.COMPLETED


def test_group_cancelled_while_unsealed_stays_failed_after_redrive(cancel, gateway):
    group = open_group("payouts")
    member = group.enqueue(JOB, {})
    cancel(group)
    reason = RunGroup.objects.get().reason
    assert reason

    redrive_group("payouts", actor="ada")
    run_maintenance_until_idle(gateway)
    finish(member)
    run_maintenance_until_idle(gateway)

    assert group.status() is GroupState.FAILED
    assert RunGroup.objects.get().reason == reason


def test_cancelled_all_finished_group_fails_then_completes_after_redrive(gateway):
    with run_group("payouts", completion="all_finished") as group:
        member = group.enqueue(JOB, {})

    cancel_group("payouts", actor="ada")
    run_maintenance_until_idle(gateway)
    assert status_after_failing(group) is GroupState.CANCELLED
    assert AuditEntry.objects.get(action="run_group.cancel").after == {"need_all": [group.id]}

    redrive_group("payouts", actor="ada")
    finish(member)
    run_maintenance_until_idle(gateway)
    assert group.status() is GroupState.COMPLETED


def test_maintenance_finishes_cancel_that_timed_out_before_sealing(gateway, other_gateway, monkeypatch):
    monkeypatch.setattr(group_closing, "LOCK_TIMEOUT_MILLISECONDS", 50)
    group = open_group("payouts", at_deadline="seal")
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.run_group for key share")
        assert cancel_group("payouts", actor="ada").background_job_id

    tick(gateway)
    run_maintenance_until_idle(gateway)

    assert status_after_failing(group) is GroupState.CANCELLED


def test_group_sealed_by_deadline_keeps_its_reason_when_completed(gateway):
    group = open_group("payouts", at_deadline="seal")
    make_overdue(group)
    tick(gateway)
    run_maintenance_until_idle(gateway)

    assert group.status() is GroupState.COMPLETED
    assert mentions(RunGroup.objects.get().reason, "pgbroker")


@pytest.mark.parametrize("sealer", ["producer", "producer in a transaction", "operator", "producer who dies"])
def test_seal_racing_with_cancel_does_not_complete_group(gateway, other_gateway, monkeypatch, sealer):
    monkeypatch.setattr(group_closing, "LOCK_TIMEOUT_MILLISECONDS", 50)
    group = open_group("payouts")
    finish(group.enqueue(JOB, {}))
    receipt = enqueue(JOB, {}, depends_on=group)
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.run_group for key share")
        assert cancel_group("payouts", actor="ada", reason="wrong data").background_job_id
    with pytest.raises(GroupSealed):
        group.enqueue(JOB, {})

    if sealer == "operator":
        seal_group("payouts", actor="bob")
    elif sealer == "producer who dies":
        begin_seal(other_gateway, [group.id])
    else:
        with nullcontext() if sealer == "producer" else transaction.atomic():
            group.seal()
    tick(gateway)
    run_maintenance_until_idle(gateway)

    assert (status_after_failing(group), receipt.status()) == (GroupState.CANCELLED, JobState.CANCELLED)
    assert mentions(RunGroup.objects.get().reason, "ada", "wrong data")


def test_cancel_finished_by_maintenance_fails_sealed_parent_and_is_audited(gateway, other_gateway, monkeypatch):
    monkeypatch.setattr(group_closing, "LOCK_TIMEOUT_MILLISECONDS", 50)
    with run_group("payouts", completion="all_finished") as outer:
        inner = open_group("stream", parent=outer)
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.run_group where id = %s for key share", [inner.id])
        assert cancel_group("payouts", actor="ada").background_job_id

    tick(gateway)
    run_maintenance_until_idle(gateway)

    assert (status_after_failing(outer), status_after_failing(inner)) == (GroupState.CANCELLED, GroupState.CANCELLED)
    assert AuditEntry.objects.get(action="run_group.cancel").after == {"sealed": [inner.id], "need_all": [outer.id]}


def test_batched_deadline_cancel_does_not_complete_nested_group(gateway):
    outer = open_group("payouts")
    first = outer.enqueue(JOB, {})
    with run_group("lenient", parent=outer, completion="all_finished") as lenient:
        lenient.enqueue(JOB, {}, depends_on=first)
    make_overdue(outer)

    for _ in range(2):
        tick(gateway, batch=1)
        run_maintenance_until_idle(gateway)

    assert (status_after_failing(outer), status_after_failing(lenient)) == (GroupState.CANCELLED, GroupState.CANCELLED)


def make_failed_chain(gateway, *, is_finished=False):
    """Return a dead member, and the two that were cancelled because of it. The last is in a nested group."""
    with run_group("payouts") as group:
        first = group.enqueue(JOB, {})
        second = group.enqueue(JOB, {}, depends_on=first)
        with run_group("nested", parent=group) as nested:
            third = nested.enqueue(JOB, {}, depends_on=second)
        if not is_finished:
            group.enqueue(JOB, {}, delay=3_600)
    finish(first, JobState.DEAD)
    run_maintenance_until_idle(gateway)
    assert third.status() is JobState.CANCELLED
    return first, second, third


@pytest.mark.parametrize("is_finished", [False, True])
def test_redriving_a_job_does_not_restore_members_of_a_cancelled_group(gateway, is_finished):
    first, second, third = make_failed_chain(gateway, is_finished=is_finished)

    assert cancel_group("payouts", actor="ada").changed
    with pytest.raises(ActionRefused):
        cancel_group("payouts", actor="ada")
    redrive_jobs([first.id], actor="ada")
    finish(first)
    run_maintenance_until_idle(gateway)
    assert [second.status(), third.status()] == [JobState.CANCELLED] * 2

    redrive_group("payouts", actor="ada")
    run_maintenance_until_idle(gateway)
    assert [second.status(), third.status()] == [JobState.PENDING, JobState.BLOCKED]


def test_members_that_an_earlier_batch_cancels_are_not_restored(gateway, monkeypatch):
    change_by_id = group_members.JobChange.change_by_id

    def change_after_maintenance(*args):
        run_maintenance_until_idle(gateway)
        return change_by_id(*args)

    monkeypatch.setattr(group_members.JobChange, "change_by_id", change_after_maintenance)
    monkeypatch.setattr(group_members, "BATCH", 1)
    with run_group("payouts") as group:
        first = group.enqueue(JOB, {})
        second = group.enqueue(JOB, {}, depends_on=first)

    cancel_group("payouts", actor="ada")
    redrive_jobs([first.id], actor="ada")
    run_maintenance_until_idle(gateway)

    assert second.status() is JobState.CANCELLED


def test_cancel_waits_for_a_restore_and_cancels_the_restored_members(gateway, rows):
    members = make_failed_chain(gateway)

    def cancel():
        try:
            cancel_group("payouts", actor="ada")
        finally:
            connection.close()

    with ThreadPoolExecutor(1) as pool:
        with transaction.atomic():
            redrive_jobs([members[0].id], actor="bob")
            cancelling = pool.submit(cancel)
            wait_until(rows.has_lock_waiter, "the cancel waits")
        cancelling.result(60)
    run_maintenance_until_idle(gateway)

    assert [each.status() for each in members] == [JobState.CANCELLED] * 3
