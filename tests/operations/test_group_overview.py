"""Read-only views of run groups: lists, counters, details, dependencies and the dependency graph."""

from datetime import timedelta
from itertools import pairwise

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext
from django.utils import timezone

from django_pgbroker.domain.errors import GroupNotFound, InvalidOption, JobNotFound
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, CompletionPolicy, GroupState, OnFailure
from django_pgbroker.domain.workflows.graph import EdgeStatus
from django_pgbroker.domain.workflows.group_filter import GroupFilter
from django_pgbroker.models import RunGroup, RunGroupDelta
from django_pgbroker.operations.workflows.dependency_graph import read_dependencies, read_group_graph, read_job_graph
from django_pgbroker.operations.workflows.group_overview import find_group, list_groups
from tests import factories
from tests.messages import mentioning, mentions, numbers_in

pytestmark = pytest.mark.django_db


def blocked(**fields):
    return factories.JobFactory(state=JobState.BLOCKED, unmet=1, **fields)


def finished(**fields):
    """Create an archived job with a lower ID than any job created later."""
    id_taken = factories.JobFactory()
    number = id_taken.pk
    id_taken.payload.delete()
    id_taken.delete()
    return factories.ArchivedJobFactory(id=number, **fields)


def wait_for(child, **fields):
    return factories.JobDependencyFactory(job_id=child.pk, **fields)


def names_of(page):
    return [each.group.name for each in page.rows]


def test_groups_are_listed_newest_first_including_unaggregated_deltas():
    factories.RunGroupFactory(name="old", member_count=5, completed_count=2)
    new = factories.RunGroupFactory(name="new", member_count=5, completed_count=2, failed_count=1)
    RunGroupDelta.objects.create(run_group=new, completed=1)
    RunGroupDelta.objects.create(run_group=new, members=1, failed=-1, cancelled=1, culprit_id=9)

    first, second = list_groups().rows

    assert (first.group.name, second.group.name) == ("new", "old")
    assert set(numbers_in(first.sentence)) == {3, 6, 1}
    assert set(numbers_in(second.sentence)) == {2, 5}
    assert (first.counts.open, first.counts.root_cause_id, round(first.counts.percent)) == (2, 9, 67)


def test_each_completion_policy_has_a_distinct_description():
    descriptions = []
    for policy, threshold, numbers in [
        (CompletionPolicy.ALL, None, set()),
        (CompletionPolicy.ANY, None, set()),
        (CompletionPolicy.AT_LEAST, 3, {3}),
        (CompletionPolicy.SHARE, 0.8, {80, 4, 5}),
        (CompletionPolicy.SHARE, 1 / 3, {33.3333, 2, 5}),
        (CompletionPolicy.ALL_FINISHED, None, set()),
    ]:
        factories.RunGroupFactory(completion_policy=policy, threshold=threshold, member_count=5)
        descriptions.append(list_groups().rows[0].requirement)
        assert numbers <= set(numbers_in(descriptions[-1]))
    assert len(set(descriptions)) == len(descriptions)


def test_each_filter_field_selects_matching_groups():
    late = timezone.now() - timedelta(minutes=1)
    factories.RunGroupFactory(name="sealed")
    factories.RunGroupFactory(name="unsealed", unsealed=True, seal_by=late + timedelta(hours=1))
    factories.RunGroupFactory(name="overdue", unsealed=True, seal_by=late)
    factories.RunGroupFactory(name="failed", state=GroupState.FAILED, tenant=factories.TenantFactory(name="acme"))

    assert names_of(list_groups(GroupFilter(unsealed=True))) == ["overdue", "unsealed"]
    assert names_of(list_groups(GroupFilter(overdue=True))) == ["overdue"]
    assert names_of(list_groups(GroupFilter(overdue=False))) == ["failed", "unsealed", "sealed"]
    assert names_of(list_groups(GroupFilter(state="failed"))) == ["failed"]
    assert names_of(list_groups(GroupFilter(tenant="acme"))) == ["failed"]
    assert names_of(list_groups(GroupFilter(text="SEAL"))) == ["unsealed", "sealed"]
    assert [each.flags for each in list_groups().rows] == [(), ("overdue",), ("unsealed",), ()]
    with pytest.raises(InvalidOption, match="acme"):
        list_groups(GroupFilter(tenant="acne"))
    with pytest.raises(InvalidOption, match="failed"):
        GroupFilter(state="faild")


def test_next_page_continues_after_previous_page():
    groups = factories.RunGroupFactory.create_batch(5)

    first = list_groups(limit=2)
    rest = list_groups(limit=3, before=first.next_before)

    assert [each.pk for each in (*first.rows, *rest.rows)] == [group.pk for group in reversed(groups)]
    assert rest.next_before is None


def test_group_is_found_by_id_or_name_and_numeric_name_wins():
    group = factories.RunGroupFactory(name="daily")
    twenty = factories.RunGroupFactory(name=str(group.pk))

    assert find_group("daily").overview.pk == group.pk
    assert find_group(group.pk).overview.pk == group.pk
    assert find_group(f"#{group.pk}").overview.pk == group.pk
    assert find_group(str(twenty.pk)).overview.pk == twenty.pk
    assert find_group(str(group.pk)).overview.pk == twenty.pk
    for missing in ("weekly", 99_999_999, "#99999999"):
        with pytest.raises(GroupNotFound, match=mentioning(str(missing).lstrip("#"))):
            find_group(missing)


def test_name_used_by_two_tenants_requires_tenant():
    mine = factories.RunGroupFactory(name="daily")
    theirs = factories.RunGroupFactory(name="daily", tenant=factories.TenantFactory(name="acme"))

    assert find_group("daily", tenant="acme").overview.pk == theirs.pk
    assert find_group("daily", tenant="default").overview.pk == mine.pk
    with pytest.raises(InvalidOption, match=mentioning(f"#{theirs.pk}", "acme")):
        find_group("daily")
    with pytest.raises(GroupNotFound):
        find_group(mine.pk, tenant="acme")


def test_detail_lists_members_callbacks_nested_groups_and_dependents():
    group = factories.RunGroupFactory(member_count=5)
    factories.RunGroupFactory(name="inner", parent=group, member_count=1)
    factories.JobFactory.create_batch(2, run_group=group)
    factories.JobFactory(run_group=group, running=True)
    dead = factories.ArchivedJobFactory(dead=True, run_group=group)
    factories.ArchivedJobFactory(run_group=group)
    callback_job, child = blocked(), blocked()
    factories.JobNameFactory(job_id=child.pk, name="report")
    wait_for(callback_job, depends_on_group=group, callback=Callback.FAILED)
    wait_for(child, depends_on_group=group)

    detail = find_group(group.name)

    assert detail.open_by_state == {JobState.PENDING: 2, JobState.RUNNING: 1}
    assert detail.is_open_exact
    assert [job.pk for job in detail.dead_members] == [dead.pk]
    assert len(detail.open_members) == 3
    assert [each.group.name for each in detail.nested] == ["inner"]
    assert [(edge.job_id, edge.callback) for edge in detail.callbacks] == [(callback_job.pk, Callback.FAILED)]
    assert [edge.job_id for edge in detail.waiting] == [child.pk]
    assert detail.labels[child.pk].key == "report"


def test_each_edge_reports_its_status():
    now = timezone.now()
    parent = finished(dead=True)
    statuses = {
        EdgeStatus.WAITING: {},
        EdgeStatus.SATISFIED: {"satisfied": True},
        EdgeStatus.RELEASED: {"satisfied": True, "failed_at": now, "on_failure": OnFailure.RELEASE},
        EdgeStatus.HELD: {"failed_at": now, "on_failure": OnFailure.HOLD},
        EdgeStatus.FAILED: {"failed_at": now},
    }
    children = {status: blocked() for status in statuses}
    for status, fields in statuses.items():
        wait_for(children[status], depends_on_job_id=parent.pk, **fields)

    found = read_dependencies(parent.pk).waited_for_by

    assert {edge.status: edge.job_id for edge in found} == {each: job.pk for each, job in children.items()}


def test_job_lists_its_dependencies_and_dependents():
    parent = finished()
    job, child = blocked(), blocked()
    wait_for(job, depends_on_job_id=parent.pk, satisfied=True)
    wait_for(job, depends_on_group=factories.RunGroupFactory(name="hourly"))
    wait_for(job, signal="go")
    wait_for(child, depends_on_job_id=job.pk)

    found = read_dependencies(job.pk)

    assert [edge.parent.partition(":")[0] for edge in found.waits_for] == ["job", "group", "signal"]
    assert [edge.job_id for edge in found.waited_for_by] == [child.pk]
    assert found.labels[parent.pk].state is JobState.COMPLETED
    assert [each.name for each in found.groups.values()] == ["hourly"]


def test_group_graph_crosses_groups_and_includes_every_node_kind():
    daily, hourly = factories.RunGroupFactory(name="daily"), factories.RunGroupFactory(name="hourly")
    extract = finished(run_group=daily)
    load, report, mail = blocked(run_group=daily), blocked(run_group=hourly), blocked()
    factories.JobNameFactory(job_id=extract.pk, run_group=daily, name="extract")
    wait_for(load, depends_on_job_id=extract.pk, satisfied=True)
    wait_for(report, depends_on_job_id=load.pk)
    wait_for(report, signal="go")
    wait_for(report, wanted={"kind": "job", "group": "weekly", "name": "sum"}, is_deferred=True)
    wait_for(mail, depends_on_group=daily, callback=Callback.COMPLETED)

    graph = read_group_graph("daily")

    *nodes, deferred = graph.nodes
    assert (deferred.kind, deferred.state) == ("deferred", "awaited")
    assert mentions(deferred.name, "sum", "weekly")
    assert [(node.kind, node.name, node.state) for node in nodes] == [
        ("job", "extract", "completed"),
        ("job", "", "blocked"),
        ("job", "", "blocked"),
        ("job", "", "blocked"),
        ("group", "daily", "open"),
        ("signal", "go", "awaited"),
    ]
    assert len(graph.links) == 5
    assert graph.left_out == 0
    assert {node.key for node in read_job_graph(report.pk).nodes} == {node.key for node in graph.nodes} - {
        f"job:{mail.pk}",
        f"group:{daily.pk}",
    }
    with pytest.raises(JobNotFound):
        read_job_graph(99_999_999)


def test_graph_is_bounded_and_counts_omitted_nodes():
    group = factories.RunGroupFactory(member_count=30)
    jobs = [blocked(run_group=group) for _ in range(30)]
    for parent, child in pairwise(jobs):
        wait_for(child, depends_on_job_id=parent.pk)

    graph = read_group_graph(group.pk, max_nodes=10)

    assert len(graph.nodes) <= 10
    assert graph.left_out >= 20


def test_detail_query_count_is_bounded_for_many_members():
    group = factories.RunGroupFactory()
    factories.JobFactory(run_group=group)
    with CaptureQueriesContext(connection) as with_1:
        find_group(group.pk)
    factories.JobFactory.create_batch(60, run_group=group)
    RunGroup.objects.update(member_count=61)
    with CaptureQueriesContext(connection) as with_61:
        detail = find_group(group.pk)

    assert len(with_1) <= len(with_61) <= 15
    assert len(detail.open_members) == 20
