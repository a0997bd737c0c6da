"""Test chain(), group() and chord() with real workers: execution order and passing results."""

import pytest
from asgiref.sync import async_to_sync
from django.db import transaction

from django_pgbroker.domain.errors import GroupNotFound, InvalidOption
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.maintenance.workflows import GroupAggregator
from django_pgbroker.models import ArchivedJob, Job, JobDependency, RunGroup
from django_pgbroker.operations.workflows.canvas import chain, chord, group
from django_pgbroker.operations.workflows.group_actions import cancel_group, redrive_group
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.operations.workflows.run_groups import open_group
from tests.messages import mentioning

pytestmark = pytest.mark.django_db


@pytest.fixture
def log():
    return []


@pytest.fixture
def add(declare, log):
    @declare(max_attempts=1)
    def add(ctx, number):
        log.append(number)
        return number + sum(ctx.results)

    return add


@pytest.fixture
def collect(declare):
    @declare()
    def collect(ctx):
        return ctx.results

    return collect


@pytest.fixture
def broken_once(declare):
    broken = [True]

    @declare(max_attempts=1)
    def broken_once():
        if broken:
            broken.clear()
            raise ValueError("broken")
        return 0

    return broken_once


@pytest.fixture
def fail(declare):
    @declare(max_attempts=1)
    def fail():
        raise ValueError("broken")

    return fail


def test_chain_runs_steps_in_order_and_passes_results(add, log, run_until_empty):
    last = chain(add.s(1), add.s(number=10), add.using(priority=7).s(100)).enqueue()

    run_until_empty()

    assert log == [1, 10, 100]
    assert last.result() == 111


def test_group_is_a_sealed_run_group_that_completes_with_its_members(add, log, run_until_empty):
    handle = group(*(add.s(number) for number in range(5)), name="numbers").enqueue()

    run_until_empty()

    assert isinstance(handle, RunGroupHandle)
    assert sorted(log) == [0, 1, 2, 3, 4]
    stored = RunGroup.objects.get(pk=handle.id)
    assert (stored.name, stored.member_count, stored.completed_count) == ("numbers", 5, 5)
    assert stored.sealed_at is not None
    assert stored.ended_at is not None


@pytest.mark.parametrize("as_list", [False, True])
def test_chord_body_runs_last_with_header_results(add, log, run_until_empty, as_list):
    steps = [add.s(number) for number in (1, 2, 3)]

    body = chord(steps if as_list else group(*steps), add.s(100)).enqueue()
    run_until_empty()

    assert log[-1] == 100
    assert body.result() == 106


def test_a_chord_without_a_header_runs_its_body(add, gateway, run_until_empty):
    body = chord([], add.s(7)).enqueue()

    with gateway.transaction():
        GroupAggregator().tick(gateway, 100)
    run_until_empty()

    assert body.result() == 7


def test_step_after_group_waits_for_all_members(add, log, run_until_empty):
    last = chain(add.s(1), group(add.s(10), add.s(20)), add.s(100)).enqueue()

    run_until_empty()

    assert (log[0], log[-1]) == (1, 100)
    assert last.result() == 100 + (10 + 1) + (20 + 1)


@pytest.mark.parametrize("make", [chain, lambda *steps: chord(steps[:-1], steps[-1])])
def test_chain_in_group_is_nested_group_with_result_of_last_step(add, run_until_empty, make):
    body = chord([make(add.s(1), add.s(2)), add.s(5)], add.s(0)).enqueue()

    run_until_empty()

    assert body.result() == 3 + 5
    inner = RunGroup.objects.get(is_chain=True)
    assert (inner.member_count, inner.completed_count) == (2, 2)
    assert (inner.parent.member_count, inner.parent.completed_count) == (2, 2)


def test_release_chain_in_group_is_one_member_that_its_last_job_decides(add, fail, run_until_empty):
    body = chord([chain(fail.s(), add.s(2), on_failure="release"), add.s(5)], add.s(0)).enqueue()

    run_until_empty()

    assert body.result() == 2 + 5
    outer = RunGroup.objects.get(parent=None)
    assert (outer.member_count, outer.completed_count) == (2, 2)


def test_chain_ending_in_group_returns_results_of_that_group(add, collect, run_until_empty):
    steps = [chain(add.s(1), group(add.s(10), add.s(20))), chain(group(add.s(5), add.s(6)), add.s(7))]
    body = chord([*steps, chain(add.s(8), chain(add.s(9), add.s(10)))], collect.s()).enqueue()

    run_until_empty()

    assert body.result() == [11, 21, 18, 27]


def test_failed_chain_in_group_contributes_no_results(add, fail, collect, run_until_empty):
    header = group(chain(add.s(1), fail.s(), add.s(2)), add.s(5), completion="all_finished")
    body = chord(header, collect.s()).enqueue()

    run_until_empty()

    assert body.result() == [5]


def test_group_cancel_and_redrive_apply_to_nested_chain_steps(add, broken_once, log, run_until_empty):
    handle = group(chain(broken_once.s(), add.s(1), add.s(2)), chord([add.s(3)], add.s(4)), name="chains").enqueue()
    run_until_empty()
    assert log == [3, 4]
    assert handle.status() is GroupState.FAILED

    redrive_group("chains", actor="ada", reason="repaired")
    run_until_empty()

    assert log[-2:] == [1, 2]
    assert handle.status() is GroupState.COMPLETED

    handle = group(chain(add.s(1), add.s(2)), chord([add.s(3)], add.s(4)), name="cancelled").enqueue()
    cancel_group("cancelled", actor="ada")
    assert not Job.objects.exists()
    assert ArchivedJob.objects.filter(state=JobState.CANCELLED).count() == 4


def test_empty_group_in_chain_preserves_step_order(add, collect, log):
    last = chain(add.s(1), group(), collect.s()).enqueue()

    edges = JobDependency.objects.filter(job_id=last.id)

    assert edges.filter(depends_on_job_id=Job.objects.order_by("pk").first().pk).exists()
    assert edges.filter(depends_on_group__isnull=False).exists()


def test_nested_group_counts_as_one_member_and_results_are_flattened(add, collect, log, run_until_empty):
    inner = group(add.s(2), group(add.s(3)), add.s(4))
    body = chain(group(add.s(1), inner, add.s(5)), collect.s()).enqueue()

    run_until_empty()

    assert body.result() == [1, 2, 3, 4, 5]
    outer = RunGroup.objects.get(parent=None)
    assert (outer.member_count, outer.completed_count) == (3, 3)


def test_handler_can_return_ctx_results_directly(add, collect, run_until_empty):
    body = chord([add.s(1), add.s(2)], collect.s()).enqueue()

    run_until_empty()

    assert body.result() == [1, 2]


def test_steps_after_failed_step_are_cancelled_with_root_cause(add, fail, log, run_until_empty):
    last = chain(add.s(1), fail.s(), add.s(2), add.s(3)).enqueue()

    run_until_empty()

    assert log == [1]
    ended = ArchivedJob.objects.get(pk=last.id)
    root_cause = ArchivedJob.objects.get(state=JobState.DEAD)
    assert (ended.state, ended.culprit_id) == (JobState.CANCELLED, root_cause.pk)


def test_on_failure_release_continues_and_hold_blocks(add, fail, log, run_until_empty):
    released = chain(fail.s(), add.s(1), on_failure="release").enqueue()
    held = chain(fail.s(), add.s(2), on_failure="hold").enqueue()

    run_until_empty()

    assert released.result() == 1
    assert held.status() is JobState.BLOCKED


@pytest.mark.parametrize("step", [lambda add: group(add.s(1)), lambda add: chord([add.s(1)], add.s(2))])
def test_group_inherits_on_failure_from_enclosing_chain(add, fail, log, run_until_empty, step):
    chain(fail.s(), step(add), on_failure="release").enqueue()
    chain(fail.s(), group(add.s(7)), on_failure="hold").enqueue()
    chain(fail.s(), group(add.s(8), on_failure="cancel"), on_failure="release").enqueue()

    run_until_empty()

    assert log[:1] == [1]
    assert not {7, 8} & set(log)
    assert Job.objects.get().state == JobState.BLOCKED


def test_pipe_operator_builds_chain(add, run_until_empty):
    assert chain(add.s(1), on_failure="hold") | add.s(2) == chain(add.s(1), add.s(2), on_failure="hold")

    last = (add.s(1) | add.s(2) | group(add.s(10), add.s(20)) | add.s(100)).enqueue()
    run_until_empty()

    assert last.result() == 100 + 13 + 23


def test_steps_can_be_any_iterable(add):
    steps = (add.s(1), add.s(2))

    assert group(iter(steps)) == group(list(steps)) == group(*steps)
    assert chain(iter(steps)) == chain(*steps)
    assert chord(iter(steps), add.s(3)) == chord(group(*steps), add.s(3))


def test_group_can_be_member_of_open_group(add, run_until_empty):
    parent = open_group("month", tenant="acme")
    day = group(add.s(1), chain(add.s(2), add.s(3)), parent=parent).enqueue()
    parent.seal()

    run_until_empty()

    assert RunGroup.objects.get(pk=day.id).parent_id == parent.id
    assert set(ArchivedJob.objects.values_list("tenant__name", flat=True)) == {"acme"}
    assert parent.status() is GroupState.COMPLETED
    assert parent.results() == [1, 5]


def test_group_handle_returns_status_progress_and_results(add, fail, run_until_empty):
    handle = group(add.s(1), fail.s(), add.using(key="last").s(3)).enqueue()
    assert handle.status() is GroupState.OPEN
    assert handle.progress().summary == "0 of 3 completed"
    assert handle.results() == []

    run_until_empty()

    assert handle.status() is GroupState.FAILED
    assert handle.progress().summary == "2 of 3 completed, 1 dead"
    assert handle.results() == [1, 3]
    assert handle.results().by_name == {"last": 3}


@pytest.mark.django_db(transaction=True)
def test_group_handle_async_methods(add):
    async def ask():
        handle = await group(add.s(1)).aenqueue()
        return await handle.astatus(), await handle.aprogress(), await handle.aresults()

    status, progress, results = async_to_sync(ask)()

    assert (status, progress.members, results) == (GroupState.OPEN, 1, [])


@pytest.mark.parametrize("ask", ["status", "progress", "results"])
def test_missing_group_raises_group_not_found(broker_database, ask):
    with pytest.raises(GroupNotFound, match=mentioning(77)):
        getattr(RunGroupHandle(77, "gone"), ask)()


def test_invalid_step_stores_nothing(add, broker_database):
    with pytest.raises(InvalidOption):
        chain(add.s(1), group(add.s(2), add.using(key="x" * 300).s(3))).enqueue()

    assert not Job.objects.exists()
    assert not RunGroup.objects.exists()


def test_workflow_is_stored_in_callers_transaction(add, broker_database):
    with transaction.atomic():
        chain(add.s(1), group(add.s(2))).enqueue()
        assert Job.objects.count() == 2
        transaction.set_rollback(True)

    assert not Job.objects.exists()
    assert not RunGroup.objects.exists()


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda _: chain(), mentioning("chain()")),
        (chain, r"handler\.s\("),
        (lambda add: group(add.s(1), "add"), mentioning("group()", "'add'")),
        (lambda add: chord(add.s(1), add.s(2)), mentioning("header")),
        (lambda add: chord([add.s(1)], add), mentioning("body")),
        (lambda add: chord("add", add.s(1)), mentioning("header", "'add'")),
        (group, mentioning("tests.add", "add.s(...)")),
        (lambda add: group([add.using(priority=7)]), mentioning("add.using(...).s(...)")),
        (lambda add: chord([add.s(1)], chain(add.s(1))), mentioning("body", "chain")),
        (lambda add: chain(add.s(1), on_failure="ignore"), mentioning("on_failure", "ignore")),
        (lambda add: group(add.s(1), on_failure="ignore"), mentioning("on_failure", "ignore")),
        (lambda add: chord([add.s(1)], add.s(1), on_failure="ignore"), mentioning("on_failure", "ignore")),
        (lambda add: group(add.s(1), completion="most"), mentioning("completion", "most")),
        (lambda add: group(add.s(1), on_failed=add), mentioning("on_failed", "add.s")),
        (lambda add: group(add.s(1), parent="month"), mentioning("parent", "month")),
        (lambda add: group(add.s(1), name=""), mentioning("name", "''")),
        (lambda add: group(add.s(1), using="other"), mentioning("using", "enqueue")),
        (lambda add: group(add.s(1), complete="any"), mentioning("complete", "completion")),
        (lambda add: add.s(1) | add, mentioning("chain()", "tests.add")),
        (lambda add: RunGroupHandle(7, "g").add(chain(add.s(1))), mentioning("add()", "chain")),
    ],
)
def test_invalid_workflow_raises_invalid_option(add, make, message):
    with pytest.raises(InvalidOption, match=message):
        make(add)


def test_nested_group_cannot_have_another_parent(add):
    with pytest.raises(InvalidOption, match=mentioning("parent")):
        group(group(add.s(1), parent=open_group("month"))).enqueue()
