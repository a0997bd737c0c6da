"""Creating run groups: members, sealing, callbacks, nested groups and dependencies on groups."""

import threading
from datetime import timedelta

import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django.db import connection, transaction
from django.utils import timezone

from django_pgbroker import (
    ForeignDependency,
    GroupNotFound,
    GroupSealed,
    InvalidOption,
    NameTaken,
    RunGroupHandle,
    at_least,
    find_group,
    open_group,
    run_group,
    share,
)
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import AtDeadline, Callback, CompletionPolicy, GroupState
from django_pgbroker.models import Job, JobDependency, JobName, RunGroup, RunGroupDelta
from operations.jobs import add, forget, note
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning
from tests.operations.dependency_helpers import edges_of, finish, finished_parents, new_members

pytestmark = pytest.mark.usefixtures("broker_database")


def test_with_block_stores_members_and_seals_group_on_exit():
    with run_group("daily", created_by="ada") as group:
        first = group.enqueue("tests.add", {"left": 1}, priority=3)
        second = add.using(group=group).enqueue(2)
        assert RunGroup.objects.get().sealed_at is None

    row = RunGroup.objects.get(id=group.id)
    assert (row.name, row.created_by, row.state, row.tenant.name) == ("daily", "ada", GroupState.OPEN, "default")
    assert row.sealed_at is not None
    assert set(Job.objects.values_list("id", "run_group_id", "state")) == {
        (first.id, group.id, JobState.PENDING),
        (second.id, group.id, JobState.PENDING),
    }
    assert Job.objects.get(id=first.id).priority == 3
    assert new_members(group.id) == 2


def test_sealing_empty_group_triggers_evaluation():
    with run_group("daily") as group:
        pass
    assert list(RunGroupDelta.objects.values_list("run_group_id", "members")) == [(group.id, 0)]


def test_exception_in_block_stores_nothing_and_leaves_transaction_usable():
    with transaction.atomic():
        before = add.enqueue(1)
        with pytest.raises(ZeroDivisionError), run_group("daily", on_completed=forget.s()) as group:
            group.enqueue("tests.add", {"left": 1 / 0})
        after = add.enqueue(2)
    assert set(Job.objects.values_list("id", flat=True)) == {before.id, after.id}
    for model in (RunGroup, RunGroupDelta, JobDependency):
        assert not model.objects.exists()


@pytest.mark.parametrize(
    ("completion", "policy", "threshold"),
    [
        ("all", CompletionPolicy.ALL, None),
        ("any", CompletionPolicy.ANY, None),
        ("all_finished", CompletionPolicy.ALL_FINISHED, None),
        (at_least(3), CompletionPolicy.AT_LEAST, 3),
        (share(0.8), CompletionPolicy.SHARE, 0.8),
    ],
)
def test_group_stores_its_completion_policy(completion, policy, threshold):
    with run_group("daily", completion=completion, fails_when_empty=True):
        pass
    row = RunGroup.objects.get()
    assert (row.completion_policy, row.threshold, row.fails_when_empty) == (policy, threshold, True)


@pytest.mark.parametrize("completion", ["most", None, 3])
def test_unknown_completion_policy_error_lists_choices(completion):
    with pytest.raises(InvalidOption, match=mentioning("all", "any", "all_finished", "at_least", "share", completion)):
        open_group("daily", completion=completion)


def test_group_name_is_unique_per_tenant():
    open_group("daily")
    with transaction.atomic():
        with pytest.raises(NameTaken, match=mentioning("default", "daily")):
            open_group("daily")
        add.enqueue(1)
    with pytest.raises(NameTaken), run_group("daily"):
        raise AssertionError("the block is not entered")
    open_group("daily", tenant="acme")
    assert Job.objects.count() == 1


def test_open_group_accepts_members_until_sealed():
    group = open_group("stream", seal_by=timedelta(hours=2), at_deadline="seal")
    add.using(group=group).enqueue(1)
    find_group("stream").enqueue("tests.add", {"left": 2})
    row = RunGroup.objects.get()
    assert (row.sealed_at, row.at_deadline) == (None, AtDeadline.SEAL)
    assert abs(row.seal_by - timezone.now() - timedelta(hours=2)) < timedelta(minutes=1)

    assert group.seal()
    assert not group.seal()
    with transaction.atomic():
        with pytest.raises(GroupSealed, match=mentioning("stream")):
            group.enqueue("tests.add", {"left": 3})
        add.enqueue(4)
    assert new_members(group.id) == 2
    assert Job.objects.count() == 3


def test_group_past_its_seal_deadline_rejects_members():
    group = open_group("stream", seal_by=timezone.now() - timedelta(seconds=1))
    with pytest.raises(GroupSealed, match=mentioning("stream", f"{RunGroup.objects.get().seal_by:%Y-%m-%d}")):
        group.enqueue("tests.add", {"left": 3})


def test_a_group_that_does_not_exist_is_refused():
    missing = RunGroupHandle(77, "gone")
    with pytest.raises(GroupNotFound, match=mentioning(77)):
        missing.enqueue("tests.add", {"left": 1})
    with pytest.raises(GroupNotFound):
        missing.seal()
    with pytest.raises(GroupNotFound, match=mentioning("default", "gone")):
        find_group("gone")


def test_members_have_the_tenant_of_their_group():
    group = open_group("daily", tenant="acme")
    member = group.enqueue("tests.add", {"left": 1})
    assert Job.objects.get(id=member.id).tenant.name == "acme"
    with pytest.raises(ForeignDependency, match=mentioning("acme", "other")):
        group.enqueue("tests.add", {"left": 1}, tenant="other")


def test_member_names_are_unique_per_group_and_keys_across_groups():
    with run_group("daily") as group:
        load = group.enqueue("tests.add", {"left": 1}, name="load", key="load-today")
        with pytest.raises(NameTaken, match=mentioning("load", load.id)):
            group.enqueue("tests.add", {"left": 2}, name="load")
    with run_group("hourly") as other:
        other.enqueue("tests.add", {"left": 1}, name="load")
    with pytest.raises(NameTaken, match=mentioning("load-today", load.id)):
        add.using(key="load-today").enqueue(3)
    assert set(JobName.objects.values_list("run_group_id", "name")) == {
        (group.id, "load"), (None, "load-today"), (other.id, "load"),
    }  # fmt: skip
    assert Job.objects.count() == 2


def test_the_name_of_an_archived_member_stays_taken():
    group = open_group("daily")
    load = group.enqueue("tests.add", {"left": 1}, name="load")
    finish(load)

    with pytest.raises(NameTaken, match=mentioning("load", load.id)):
        group.enqueue("tests.add", {"left": 2}, name="load")
    assert not Job.objects.exists()


def test_a_name_without_a_group_is_refused():
    with pytest.raises(InvalidOption, match=mentioning("group=", "key=")):
        add.using(name="load")
    with pytest.raises(InvalidOption, match=mentioning("group", 7)):
        add.using(group=7)


def test_callbacks_are_blocked_on_group_and_are_not_members():
    with run_group(
        "daily", on_completed=note.using(queue="notes").s("done"), on_failed=note.s("failed"), on_ended=forget.s()
    ) as group:
        group.add(add.s(1))

    callbacks = Job.objects.filter(state=JobState.BLOCKED).order_by("id")
    assert [(each.run_group_id, each.unmet, each.job_type.name) for each in callbacks] == [
        (None, 1, "tests.note"), (None, 1, "tests.note"), (None, 1, "tests.forget"),
    ]  # fmt: skip
    edges = JobDependency.objects.order_by("id")
    assert [(edge.depends_on_group_id, edge.callback, edge.satisfied) for edge in edges] == [
        (group.id, callback_kind, False) for callback_kind in Callback
    ]
    assert new_members(group.id) == 1


def test_callbacks_belong_to_the_tenant_of_their_group():
    open_group("daily", tenant="acme", on_ended=forget.s())
    assert Job.objects.get().tenant.name == "acme"


@pytest.mark.parametrize("wrong", [add, "tests.add", add.enqueue])
def test_callback_must_be_a_signature(wrong):
    with pytest.raises(InvalidOption, match=mentioning("on_failed", ".s(")):
        open_group("daily", on_failed=wrong)


def test_callback_cannot_be_a_group_member():
    group = open_group("other")
    with pytest.raises(InvalidOption, match=mentioning("on_failed", "group=")):
        open_group("daily", on_failed=add.using(group=group).s(1))


def test_a_nested_group_is_one_member_of_its_parent():
    with run_group("month", tenant="acme") as month, run_group("day", parent=month) as day:
        day.enqueue("tests.add", {"left": 1})
    row = RunGroup.objects.get(id=day.id)
    assert (row.parent_id, row.tenant.name) == (month.id, "acme")
    assert (new_members(month.id), new_members(day.id)) == (1, 1)


def test_sealed_missing_or_foreign_parent_rejects_nested_group():
    sealed = open_group("sealed")
    sealed.seal()
    with pytest.raises(GroupSealed, match=mentioning("'sealed'")):
        open_group("a", parent=sealed)
    with pytest.raises(GroupNotFound):
        open_group("b", parent=RunGroupHandle(77, "gone"))
    with pytest.raises(ForeignDependency, match=mentioning("'open'", "default")):
        open_group("c", parent=open_group("open"), tenant="acme")
    assert set(RunGroup.objects.values_list("name", flat=True)) == {"sealed", "open"}


def test_a_job_waits_for_a_group():
    group = open_group("daily")
    child = add.using(depends_on=group).enqueue(1)
    assert child.status() is JobState.BLOCKED
    assert edges_of(child)[0].depends_on_group_id == group.id


def test_completed_group_satisfies_dependency_and_failed_group_queues_update():
    done, failed = open_group("done"), open_group("failed")
    RunGroup.objects.filter(id=done.id).update(state=GroupState.COMPLETED)
    RunGroup.objects.filter(id=failed.id).update(state=GroupState.FAILED)

    assert add.using(depends_on=done).enqueue(1).status() is JobState.PENDING
    assert add.using(depends_on=failed).enqueue(1).status() is JobState.BLOCKED
    assert finished_parents() == [(None, failed.id)]


def test_a_member_waits_for_another_member():
    with run_group("daily") as group:
        load = group.enqueue("tests.add", {"left": 1}, name="load")
        send = group.enqueue("tests.add", {"left": 2}, depends_on="load")
    assert edges_of(send)[0].depends_on_job_id == load.id


def test_signature_can_be_enqueued_repeatedly_with_new_options():
    signature = add.using(priority=3).s(1, right=2)
    first, second = signature.enqueue(), signature.using_options(delay=60).enqueue()
    assert first.id != second.id
    assert set(Job.objects.values_list("priority", "state")) == {(3, JobState.PENDING), (3, JobState.SCHEDULED)}


def test_async_code_adds_members_and_seals():
    async def act():
        group = await sync_to_async(open_group)("stream")
        await group.aenqueue("tests.add", {"left": 1}, name="first")
        assert await group.aseal()
        with pytest.raises(GroupSealed):
            await group.aenqueue("tests.add", {"left": 1})

    async_to_sync(act)()


def test_seal_is_not_starved_by_continuous_producers():
    """Some producer always has the group locked, so the seal must block new members before it waits."""
    group, ended = open_group("stream"), threading.Event()
    refused = threading.Semaphore(0)

    def add_until_refused():
        try:
            while not ended.is_set():
                with transaction.atomic():
                    group.enqueue("tests.add", {"left": 1})
                    ended.wait(0.05)
        except GroupSealed:
            refused.release()
        finally:
            connection.close()

    producers = [threading.Thread(target=add_until_refused) for _ in range(3)]
    for producer in producers:
        producer.start()
    try:
        wait_until(lambda: Job.objects.count() >= 3, "the producers add members")
        assert group.seal() is True
        for producer in producers:
            producer.join(60)
    finally:
        ended.set()
    assert [refused.acquire(timeout=1) for _ in producers] == [True] * 3
