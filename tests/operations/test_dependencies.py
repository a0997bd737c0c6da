"""Enqueueing with ``depends_on``: the initial state, the stored edges and invalid dependencies."""

from datetime import timedelta

import pytest
from django.db import connection, transaction
from django.utils import timezone

from django_pgbroker import (
    Dependency,
    DependencyRefused,
    ForeignDependency,
    InvalidOption,
    JobHandle,
    MissingDependency,
    enqueue,
)
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import OnFailure
from django_pgbroker.models import Job, JobDependency, JobPayload, ParentEnding
from operations.jobs import add
from tests.messages import mentioning
from tests.operations.dependency_helpers import edges_of, finish, finished_parents, unmet_of

pytestmark = pytest.mark.usefixtures("broker_database")


def test_job_is_blocked_until_its_parent_completes():
    parent = add.enqueue(1)
    child = add.using(depends_on=[parent]).enqueue(2)

    assert child.status() is JobState.BLOCKED
    assert unmet_of(child) == 1
    [edge] = edges_of(child)
    assert (edge.depends_on_job_id, edge.satisfied, edge.on_failure, edge.deadline_at) == (parent.id, False, 0, None)
    assert edge.tenant.name == "default"

    finish(parent)
    assert child.status() is JobState.PENDING
    assert finished_parents() == []


@pytest.mark.parametrize("given", ["handle", "id", "reference", "alone", "wrapped"])
def test_a_parent_may_be_given_in_several_ways(given):
    parent = add.enqueue(1)
    depends_on = {
        "handle": [parent],
        "id": [parent.id],
        "reference": [{"kind": "job", "id": parent.id}],
        "alone": parent,
        "wrapped": [Dependency(parent, on_failure="release")],
    }[given]
    child = enqueue("tests.add", {"left": 1}, depends_on=depends_on)

    [edge] = edges_of(child)
    assert edge.depends_on_job_id == parent.id
    assert edge.on_failure == (OnFailure.RELEASE if given == "wrapped" else OnFailure.CANCEL)


def test_completed_parent_satisfies_dependency_on_enqueue():
    done, open_ = add.enqueue(1), add.enqueue(2)
    finish(done)

    ready = add.using(depends_on=[done]).enqueue(3)
    waiting = add.using(depends_on=[done, open_]).enqueue(4)

    assert ready.status() is JobState.PENDING
    assert [edge.satisfied for edge in edges_of(ready)] == [True]
    assert (waiting.status(), unmet_of(waiting)) == (JobState.BLOCKED, 1)


@pytest.mark.parametrize("state", [JobState.DEAD, JobState.CANCELLED])
def test_failed_parent_blocks_job_and_is_queued_for_dependency_update(state):
    parent = add.enqueue(1)
    finish(parent, state)
    ParentEnding.objects.all().delete()

    child = add.using(depends_on=[parent]).enqueue(2)

    assert (child.status(), unmet_of(child)) == (JobState.BLOCKED, 1)
    assert finished_parents() == [(parent.id, None)]


def test_delayed_job_is_scheduled_once_its_parents_complete():
    parent = add.enqueue(1)
    blocked = add.using(depends_on=[parent], delay=3600).enqueue(2)
    finish(parent)
    ready = add.using(depends_on=[parent], delay=3600).enqueue(3)

    assert (blocked.status(), ready.status()) == (JobState.SCHEDULED, JobState.SCHEDULED)
    assert Job.objects.get(id=blocked.id).available_at > timezone.now() + timedelta(minutes=59)


def test_duplicate_parent_is_one_edge_and_conflicting_policies_are_rejected():
    parent = add.enqueue(1)
    child = add.using(depends_on=[parent, parent.id, {"kind": "job", "id": parent.id}]).enqueue(2)
    assert unmet_of(child) == len(edges_of(child)) == 1

    with pytest.raises(InvalidOption, match=mentioning("depends_on", parent.id)):
        add.using(depends_on=[parent, Dependency(parent, "hold")])


def test_dependency_deadline_accepts_duration_or_datetime():
    parent = add.enqueue(1)
    noon = timezone.now() + timedelta(days=3)
    spanned = add.using(depends_on=Dependency(parent, deadline=timedelta(hours=1))).enqueue(2)
    timed = add.using(depends_on=Dependency(parent, deadline=noon)).enqueue(2)

    assert abs(edges_of(spanned)[0].deadline_at - timezone.now() - timedelta(hours=1)) < timedelta(minutes=1)
    assert edges_of(timed)[0].deadline_at == noon


def test_missing_parent_is_rejected_and_nothing_is_stored():
    with pytest.raises(MissingDependency, match=mentioning(77)):
        add.using(depends_on=[77]).enqueue(1)
    assert not Job.objects.exists()
    assert not JobPayload.objects.exists()
    assert not JobDependency.objects.exists()


def test_rejected_dependency_leaves_atomic_block_usable():
    with transaction.atomic():
        first = add.enqueue(1)
        with pytest.raises(DependencyRefused):
            add.using(depends_on=[first, 77]).enqueue(2)
        second = add.using(depends_on=[first]).enqueue(3)
    assert set(Job.objects.values_list("id", "state")) == {(first.id, 0), (second.id, 3)}


def test_rejected_dependency_leaves_raw_transaction_usable():
    with connection.cursor() as cursor:
        cursor.execute("begin")
        first = add.enqueue(1)
        with pytest.raises(DependencyRefused):
            add.using(depends_on=[77]).enqueue(2)
        second = add.using(depends_on=[first]).enqueue(3)
        cursor.execute("commit")
    assert set(Job.objects.values_list("id", "state")) == {(first.id, 0), (second.id, 3)}


def test_rollback_removes_job_and_its_edges():
    parent = add.enqueue(1)
    with transaction.atomic():
        add.using(depends_on=[parent], key="k").enqueue(2)
        transaction.set_rollback(True)
    assert list(Job.objects.values_list("id", flat=True)) == [parent.id]
    assert not JobDependency.objects.exists()


def test_parent_in_another_tenant_is_rejected():
    parent = add.using(tenant="acme").enqueue(1)
    with pytest.raises(ForeignDependency, match=mentioning(parent.id, "tests.add", "acme")):
        add.using(depends_on=[parent]).enqueue(2)
    child = add.using(depends_on=[parent], tenant="acme").enqueue(2)
    assert child.status() is JobState.BLOCKED


def test_parent_in_another_database_is_rejected(unmigrated_alias):
    parent = add.enqueue(1)
    with pytest.raises(ForeignDependency, match=mentioning(unmigrated_alias)):
        add.using(depends_on=[JobHandle(parent.id, unmigrated_alias)]).enqueue(2)


def test_duplicate_parent_id_in_another_database_is_rejected(unmigrated_alias):
    parent = add.enqueue(1)
    with pytest.raises(ForeignDependency):
        add.using(depends_on=[parent.id, JobHandle(parent.id, using=unmigrated_alias)]).enqueue(1)


def test_parent_from_another_alias_of_same_database_is_accepted(second_alias):
    parent = add.enqueue(1)
    child = add.using(depends_on=[JobHandle(parent.id, second_alias)]).enqueue(2)
    assert child.status() is JobState.BLOCKED


def test_job_can_have_at_most_1000_dependencies():
    parents = [add.enqueue(number) for number in range(1000)]
    child = add.using(depends_on=parents).enqueue(1)
    assert unmet_of(child) == 1000

    with pytest.raises(InvalidOption, match=mentioning("1,001", "1,000")):
        add.using(depends_on=[*range(1, 1002)])


def test_new_queue_is_created_with_dependent_job():
    parent = add.using(tenant="acme", queue="new").enqueue(1)
    with transaction.atomic():
        child = add.using(tenant="acme", queue="newer", depends_on=[parent]).enqueue(1)
    assert Job.objects.get(id=child.id).queue.name == "newer"


def test_job_without_dependencies_takes_one_query(django_assert_num_queries):
    add.enqueue(1)
    with django_assert_num_queries(1):
        add.enqueue(1)
    with django_assert_num_queries(1):
        add.using(priority=3).enqueue(1)


def test_blocked_job_stores_its_expiry():
    parent = add.enqueue(1)
    child = add.using(depends_on=[parent], expires=60).enqueue(2)
    assert Job.objects.get(id=child.id).expires_at < timezone.now() + timedelta(minutes=2)
