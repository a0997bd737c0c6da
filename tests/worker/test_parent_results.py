"""Test ``ctx.results`` and ``ctx.signals``, which expose the results of a job's dependencies."""

from datetime import timedelta

import pytest
from django.db import connection

from django_pgbroker.domain.errors import ResultNotStored, TooManyResults
from django_pgbroker.domain.workflows.dependencies import Dependency
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.models import ArchivedJob, JobDependency, JobName, RunGroup, Tenant
from django_pgbroker.operations.workflows.signals import send_signal
from django_pgbroker.worker.handlers import parent_results
from django_pgbroker.worker.handlers.parent_results import read_parent_results
from tests.factories import ArchivedJobFactory
from tests.messages import mentioning

pytestmark = pytest.mark.django_db


def completed(result, **columns):
    return ArchivedJobFactory(result=result, **columns)


def depend(child_id, job=None, group=None):
    JobDependency.objects.create(
        job_id=child_id, depends_on_job_id=job and job.pk, depends_on_group=group, satisfied=True, is_deferred=True
    )


@pytest.fixture
def group(broker_database):
    return RunGroup.objects.create(tenant=Tenant.objects.get(name="default"), name="daily")


CHILD = 2**40


def test_results_follow_dependency_order_and_group_members_by_id(group):
    first, second = completed({"a": 1}), completed(2)
    members = [completed(number, run_group=group) for number in (30, 31)]
    depend(CHILD, job=second)
    depend(CHILD, group=group)
    depend(CHILD, job=first)

    results = read_parent_results("default", CHILD)

    assert list(results) == [2, 30, 31, {"a": 1}]
    assert results[-1] == {"a": 1}
    assert results[1:3] == [30, 31]
    assert results.by_id == {second.pk: 2, members[0].pk: 30, members[1].pk: 31, first.pk: {"a": 1}}


def test_only_completed_parents_have_results_including_none(group):
    ArchivedJobFactory(dead=True, run_group=group)
    kept_none = completed(None, run_group=group)
    depend(CHILD, group=group)
    depend(CHILD, job=ArchivedJobFactory(dead=True))

    results = read_parent_results("default", CHILD)

    assert list(results) == [None]
    assert list(results.by_id) == [kept_none.pk]


def test_nested_group_results_are_ordered_by_creation_time(group):
    def nest(parent, minute, **more):
        made = group.created_at + timedelta(minutes=minute)
        return RunGroup.objects.create(
            tenant=group.tenant, name=f"{parent.name}/{minute}", parent=parent, created_at=made, **more
        )

    def member(result, minute, within, **more):
        return completed(result, run_group=within, created_at=group.created_at + timedelta(minutes=minute), **more)

    inner, done = nest(group, 2), nest(group, 4, is_chain=True, state=GroupState.COMPLETED)
    broken = nest(group, 5, is_chain=True)
    for result, minute, within in [
        ("last", 9, group),
        ("first", 1, group),
        ("inner", 3, inner),
        ("deep", 5, nest(inner, 4)),
    ]:
        member(result, minute, within)
    for number in (1, 2):
        member(f"step {number}", number, done)
        member(f"lost {number}", number, broken)
    depend(CHILD, group=group)
    depend(CHILD, job=completed("job"))

    assert read_parent_results("default", CHILD) == ["first", "inner", "deep", "step 2", "last", "job"]


def test_unstored_parent_result_raises(group):
    lost = completed(None, run_group=group, reason="its result could not be stored: a set has no JSON form")
    depend(CHILD, group=group)

    with pytest.raises(ResultNotStored, match=mentioning(lost.pk, lost.reason)):
        read_parent_results("default", CHILD)


def test_by_name_uses_member_names_and_job_keys(group):
    member, other = completed("fetched", run_group=group), completed("sent")
    JobName.objects.create(tenant=group.tenant, run_group=group, name="fetch", job_id=member.pk)
    JobName.objects.create(tenant=group.tenant, name="order-7", job_id=other.pk)
    depend(CHILD, group=group)
    depend(CHILD, job=other)

    assert read_parent_results("default", CHILD).by_name == {"fetch": "fetched", "order-7": "sent"}


def test_a_job_without_parents_has_no_results():
    assert not read_parent_results("default", CHILD)


def test_too_many_results_raises_with_hint(group, monkeypatch):
    monkeypatch.setattr(parent_results, "MAX_RESULTS", 2)
    for number in range(3):
        completed(number, run_group=group)
    depend(CHILD, group=group)

    with pytest.raises(TooManyResults, match=mentioning(2, "ArchivedJob")):
        read_parent_results("default", CHILD)


def test_ctx_results_is_cached(declare, run_until_empty):
    parent = completed({"rows": 3})

    @declare()
    def report(ctx):
        results = ctx.results
        with connection.execute_wrapper(refuse_queries):
            return [*ctx.results, results is ctx.results]

    handle = report.enqueue()
    depend(handle.id, job=parent)
    run_until_empty()

    assert handle.result() == [{"rows": 3}, True]


def test_async_handler_awaits_aresults(declare, run_until_empty):
    parent = completed("done")

    @declare()
    async def report(ctx):
        return [*await ctx.aresults(), (await ctx.aresults()) is ctx.results]

    handle = report.enqueue()
    depend(handle.id, job=parent)
    run_until_empty()

    assert handle.result() == ["done", True]


@pytest.mark.parametrize("is_async", [False, True])
def test_handler_reads_signal_payloads(declare, run_until_empty, is_async):
    @declare("tests.publish")
    def publish(ctx):
        return ctx.signals

    @declare("tests.apublish")
    async def apublish(ctx):
        return dict(await ctx.asignals())

    waits = [Dependency({"kind": "signal", "name": name}, deadline=60) for name in ("approved", "paid")]
    handle = (apublish if is_async else publish).using(depends_on=waits).enqueue()
    send_signal("paid")
    send_signal("approved", {"by": "ada"})
    run_until_empty()

    assert handle.result() == {"approved": {"by": "ada"}, "paid": None}


def test_handler_can_return_results_by_name_directly(declare, run_until_empty):
    @declare()
    def report(ctx):
        return {"parts": ctx.results.by_name}

    handle = report.using(depends_on=report.using(key="first").enqueue()).enqueue()
    run_until_empty()

    assert handle.result() == {"parts": {"first": {"parts": {}}}}


@pytest.mark.parametrize("name", ["results", "signals"])
def test_sync_access_in_async_handler_suggests_async_method(declare, run_until_empty, name):
    @declare(max_attempts=1)
    async def report(ctx):
        return getattr(ctx, name)

    handle = report.enqueue()
    run_until_empty()

    assert f"await ctx.a{name}()" in ArchivedJob.objects.get(pk=handle.id).error_message


def refuse_queries(*_):
    raise AssertionError("a second query")
