"""Dependencies by name: explicit references, unambiguous plain names and deferred references."""

from datetime import timedelta

import pytest

from django_pgbroker import (
    AmbiguousDependency,
    Dependency,
    InvalidOption,
    MissingDependency,
    open_group,
    run_group,
)
from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.workflows import DeferredDependencyResolver
from django_pgbroker.models import Job, JobDependency, RunGroup
from operations.jobs import add
from tests.messages import mentioning
from tests.operations.dependency_helpers import edges_of, finish, finished_parents, unmet_of

pytestmark = pytest.mark.usefixtures("broker_database")
DAY = timedelta(days=1)


def deferred_dependency(target, **options):
    return Dependency(target, deferred=True, deadline=DAY, **options)


def test_key_refers_to_live_or_archived_job():
    load = add.using(key="load").enqueue(1)
    child = add.using(depends_on={"kind": "job", "key": "load"}).enqueue(2)
    assert edges_of(child)[0].depends_on_job_id == load.id

    finish(load)
    assert add.using(depends_on="load").enqueue(3).status() is JobState.PENDING


def test_name_refers_to_member_of_same_or_another_group():
    with run_group("daily") as daily:
        load = daily.enqueue("tests.add", {"left": 1}, name="load")
        own = daily.enqueue("tests.add", {"left": 2}, depends_on={"kind": "job", "name": "load"})
    other = add.using(depends_on={"kind": "job", "group": "daily", "name": "load"}).enqueue(3)
    assert [edges_of(each)[0].depends_on_job_id for each in (own, other)] == [load.id, load.id]


def test_group_can_be_referenced_by_name():
    group = open_group("daily")
    child = add.using(depends_on={"kind": "group", "name": "daily"}).enqueue(1)
    assert edges_of(child)[0].depends_on_group_id == group.id


@pytest.mark.parametrize("kind", ["member", "key", "group"])
def test_plain_name_resolves_to_its_only_match(kind):
    with run_group("daily") as group:
        load = group.enqueue("tests.add", {"left": 1}, name="member")
        keyed = add.using(key="key").enqueue(2)
        named = open_group("group")
        child = group.enqueue("tests.add", {"left": 3}, depends_on=[kind])
    [edge] = edges_of(child)
    target = (edge.depends_on_job_id, edge.depends_on_group_id)
    assert target == {"member": (load.id, None), "key": (keyed.id, None), "group": (None, named.id)}[kind]


def test_ambiguous_name_error_lists_all_matches():
    add.using(key="load").enqueue(1)
    open_group("load")
    with run_group("daily") as group:
        group.enqueue("tests.add", {"left": 1}, name="load")
        with pytest.raises(AmbiguousDependency) as refused:
            group.enqueue("tests.add", {"left": 2}, depends_on=["load"])
    for reference in (
        "{'kind': 'job', 'name': 'load'}", "{'kind': 'job', 'key': 'load'}", "{'kind': 'group', 'name': 'load'}"
    ):  # fmt: skip
        assert reference in str(refused.value)


def test_a_key_of_another_tenant_is_not_found():
    add.using(key="load", tenant="acme").enqueue(1)
    with pytest.raises(MissingDependency, match=mentioning("key", "load")):
        add.using(depends_on={"kind": "job", "key": "load"}).enqueue(2)
    with pytest.raises(MissingDependency, match=mentioning("load", "default")):
        add.using(depends_on="load").enqueue(2)
    assert Job.objects.count() == 1


def test_two_references_to_one_job_are_one_edge():
    load = add.using(key="load").enqueue(1)
    child = add.using(depends_on=[load, "load", {"kind": "job", "key": "load"}]).enqueue(2)
    assert unmet_of(child) == len(edges_of(child)) == 1


def test_member_reference_without_group_is_rejected():
    with pytest.raises(InvalidOption, match=mentioning("load", "group=")):
        add.using(depends_on={"kind": "job", "name": "load"})


@pytest.mark.parametrize("kind", ["key", "member", "own member", "group"])
def test_deferred_reference_resolves_once_target_exists(kind, gateway):
    group = open_group("daily")
    reference = {
        "key": {"kind": "job", "key": "load"},
        "member": {"kind": "job", "group": "daily", "name": "load"},
        "own member": {"kind": "job", "name": "load"},
        "group": {"kind": "group", "name": "later"},
    }[kind]
    waiter = add.using(
        depends_on=[deferred_dependency(reference)], group=group if kind == "own member" else None
    ).enqueue(1)
    assert (waiter.status(), edges_of(waiter)[0].wanted["kind"]) == (JobState.BLOCKED, reference["kind"])
    assert DeferredDependencyResolver().tick(gateway, 10).moved == 0

    if kind == "group":
        parent = open_group("later")
    else:
        parent = add.using(**({"key": "load"} if kind == "key" else {"name": "load", "group": group})).enqueue(2)
    assert DeferredDependencyResolver().tick(gateway, 10).moved == 1

    [edge] = edges_of(waiter)
    assert (edge.wanted, edge.is_deferred, edge.satisfied) == (None, True, False)
    assert (edge.depends_on_job_id or edge.depends_on_group_id) == parent.id
    if kind != "group":
        finish(parent)
        assert waiter.status() is JobState.PENDING
    assert finished_parents() == []


@pytest.mark.parametrize("state", [JobState.COMPLETED, JobState.DEAD])
def test_resolving_to_finished_job_queues_dependency_update(state, gateway):
    waiter = add.using(depends_on=[deferred_dependency({"kind": "job", "key": "load"})]).enqueue(1)
    load = add.using(key="load").enqueue(2)
    finish(load, state)
    before = finished_parents()

    DeferredDependencyResolver().tick(gateway, 10)

    assert edges_of(waiter)[0].depends_on_job_id == load.id
    assert finished_parents() == [*before, (load.id, None)]


def test_resolving_to_failed_group_queues_dependency_update(gateway):
    add.using(depends_on=[deferred_dependency({"kind": "group", "name": "daily"})]).enqueue(1)
    group = open_group("daily")
    RunGroup.objects.update(state=2)
    DeferredDependencyResolver().tick(gateway, 10)
    assert finished_parents() == [(None, group.id)]


def test_deferred_reference_to_existing_job_is_an_ordinary_edge():
    load = add.using(key="load").enqueue(1)
    child = add.using(depends_on=[deferred_dependency({"kind": "job", "key": "load"})]).enqueue(2)
    [edge] = edges_of(child)
    assert (edge.depends_on_job_id, edge.is_deferred) == (load.id, False)


def test_deferred_references_to_same_job_leave_one_unmet_edge(gateway):
    waiter = add.using(
        depends_on=[
            deferred_dependency({"kind": "job", "key": "load"}),
            deferred_dependency({"kind": "job", "group": "daily", "name": "load"}),
        ]
    ).enqueue(1)
    load = open_group("daily").enqueue("tests.add", {"left": 2}, name="load", key="load")
    assert unmet_of(waiter) == 2

    assert DeferredDependencyResolver().tick(gateway, 10).moved == 2
    assert unmet_of(waiter) == 1
    assert sorted(edge.satisfied for edge in edges_of(waiter)) == [False, True]
    finish(load)
    assert waiter.status() is JobState.PENDING


def test_resolver_cycles_through_all_references_in_batches(gateway):
    for number in range(5):
        add.using(depends_on=[deferred_dependency({"kind": "job", "key": f"k{number}"})]).enqueue(1)
    add.using(key="k4").enqueue(2)
    task = DeferredDependencyResolver()
    assert [task.tick(gateway, 2).moved for _ in range(4)] == [0, 0, 1, 0]
    add.using(key="k0").enqueue(2)
    assert task.tick(gateway, 2).moved == 1


def test_locked_parent_is_resolved_in_a_later_tick(gateway, other_gateway, rows):
    waiter = add.using(depends_on=[deferred_dependency({"kind": "job", "key": "load"})]).enqueue(1)
    load = add.using(key="load").enqueue(2)
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.job where id = %s for update", [load.id])
        with gateway.transaction():
            assert DeferredDependencyResolver().tick(gateway, 10).moved == 0
    assert edges_of(waiter)[0].wanted is not None
    assert DeferredDependencyResolver().tick(gateway, 10).moved == 1


def test_resolver_skips_reference_past_its_deadline(gateway):
    add.using(depends_on=[deferred_dependency({"kind": "job", "key": "load"})]).enqueue(1)
    add.using(key="load").enqueue(2)
    JobDependency.objects.update(deadline_at="2020-01-01T00:00:00Z")
    assert DeferredDependencyResolver().tick(gateway, 10).moved == 0
