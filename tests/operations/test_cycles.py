"""Dependency cycles are rejected on enqueue. A deferred dependency that closes a cycle fails with a reason."""

from datetime import timedelta

import pytest

from django_pgbroker import CyclicDependency, Dependency, SelfDependency, cancel_jobs, open_group
from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.workflows import DeferredDependencyResolver
from django_pgbroker.models import Job, JobDependency
from operations.jobs import add
from tests.messages import mentioning, mentions
from tests.operations.dependency_helpers import edges_of, finish

pytestmark = pytest.mark.usefixtures("broker_database")


def member(group, depends_on=None, **options):
    return add.using(group=group, depends_on=depends_on, **options).enqueue(1)


def job(depends_on=None, **options):
    return add.using(depends_on=depends_on, **options).enqueue(1)


def test_a_member_cannot_wait_for_its_own_group():
    group = open_group("a")
    with pytest.raises(SelfDependency, match=mentioning(group.id)):
        member(group, group)


def test_member_cannot_wait_for_an_ancestor_group():
    outer = open_group("outer")
    middle = open_group("middle", parent=outer)
    inner = open_group("inner", parent=middle)
    with pytest.raises(SelfDependency, match=mentioning("inner", "outer")):
        member(inner, outer)
    assert not Job.objects.exists()


def test_a_member_cannot_wait_for_a_job_that_waits_for_the_group():
    group = open_group("a")
    waiter = job(group)
    with pytest.raises(CyclicDependency, match=mentioning(waiter.id, "tests.add")):
        member(group, waiter)


def test_long_cycle_through_jobs_and_groups_is_detected():
    first, last = open_group("first"), open_group("last")
    chain = job(first)
    for _ in range(20):
        chain = job(chain)
    for number in range(5):
        between = open_group(f"between {number}")
        member(open_group(f"inside {number}", parent=between), chain)
        chain = job(between)
    member(last, chain)
    with pytest.raises(CyclicDependency, match=mentioning("'first'", "'last'")):
        member(first, last)


def test_acyclic_dependencies_on_nested_groups_are_allowed():
    outer = open_group("outer")
    inner = open_group("inner", parent=outer)
    member(inner)
    other = job()
    assert member(outer, [inner, other]).status() is JobState.BLOCKED
    assert job([outer, inner]).status() is JobState.BLOCKED
    assert member(open_group("next"), [outer, inner]).status() is JobState.BLOCKED


def test_cycle_through_redrivable_archived_job_is_rejected():
    first, second = open_group("first"), open_group("second")
    waiter = member(second, first)
    cancel_jobs([waiter.id], actor="ada", reason="later")
    with pytest.raises(CyclicDependency):
        member(first, second)


def test_satisfied_dependency_does_not_form_a_cycle():
    group = open_group("a")
    member(group)
    waiter = job(group)
    JobDependency.objects.filter(job_id=waiter.id).update(satisfied=True)
    Job.objects.filter(id=waiter.id).update(state=JobState.PENDING, unmet=0)
    finish(waiter)
    assert member(group, waiter).status() is JobState.PENDING


def deferred_dependency(key):
    return Dependency({"kind": "job", "key": key}, deferred=True, deadline=timedelta(days=1))


def resolve(gateway):
    with gateway.transaction():
        return DeferredDependencyResolver().tick(gateway, 10).moved


@pytest.mark.parametrize("way", ["itself", "direct", "through a group"])
def test_deferred_dependency_that_closes_cycle_expires_with_reason(way, gateway, rows):
    match way:
        case "itself":
            waiter = job(deferred_dependency("k"), key="k")
            closing = waiter
        case "direct":
            waiter = job(deferred_dependency("k"))
            closing = job(waiter, key="k")
        case _:
            group = open_group("a")
            waiter = member(group, deferred_dependency("k"))
            closing = job(job(group), key="k")

    assert resolve(gateway) == 1

    [edge] = edges_of(waiter)
    assert (edge.satisfied, edge.failed_at) == (False, None)
    assert mentions(edge.reason, closing.id, "tests.add")
    assert rows.one("select deadline_at <= pgbroker.clock() from pgbroker.job_dependency where id = %s", edge.id)
    assert resolve(gateway) == 0


def test_only_the_deferred_edge_of_each_cycle_gets_a_reason(gateway):
    first = job(deferred_dependency("b"), key="a")
    second = job(Dependency({"kind": "job", "key": "a"}), key="b")
    third = job([deferred_dependency("d"), first], key="c")
    fourth = job(third, key="d")
    assert resolve(gateway) == 2
    reasons = {
        each.id: [edge.reason for edge in edges_of(each) if edge.reason] for each in (first, second, third, fourth)
    }
    assert [len(reasons[each.id]) for each in (first, second, third, fourth)] == [1, 0, 1, 0]


def test_deferred_dependency_on_member_of_same_group_is_not_a_cycle(gateway):
    group = open_group("a")
    waiter = member(group, deferred_dependency("k"))
    parent = member(group, key="k")
    assert resolve(gateway) == 1
    assert edges_of(waiter)[0].depends_on_job_id == parent.id
