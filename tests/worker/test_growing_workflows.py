"""``ctx.add()`` with real workers: each step is added once, the group waits for it, and a cancellation reaches it."""

from contextlib import suppress

import pytest
from asgiref.sync import sync_to_async
from django.db import connection, transaction
from django.utils import timezone

from django_pgbroker import (
    Constant,
    GroupState,
    JobState,
    JobStopped,
    cancel_group,
    cancel_jobs,
    chord,
    edit_job,
    find_group,
    group,
    open_group,
    redrive_group,
    redrive_jobs,
)
from django_pgbroker.models import ArchivedJob, AuditEntry, Job
from django_pgbroker.operations.actions import job_batch
from django_pgbroker.operations.workflows import group_closing, group_members
from django_pgbroker.testing import run_jobs
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def read(declare):
    @declare()
    def read(number):
        read.calls.append(number)
        return number

    vars(read)["calls"] = []
    return read


@pytest.fixture
def collect(declare):
    @declare()
    def collect(ctx):
        return ctx.results

    return collect


@pytest.mark.parametrize("atomic", [False, True])
def test_the_group_waits_for_what_its_members_add(declare, read, collect, run_until_empty, atomic):
    @declare(atomic=atomic)
    def split(ctx, depth):
        ctx.add(read.s(10 * depth), read.s(-1) | read.s(10 * depth + 1), chord([read.s(depth)], collect.s()))
        if depth:
            ctx.add([split.s(depth - 1) | read.s(99)])
        return "split"

    last = chord([split.s(1)], collect.s(), name="document").enqueue()
    run_until_empty()

    assert last.result() == ["split", 10, 11, [1], 99, 0, 1, [0]]
    assert find_group("document").progress().summary == "13 of 13 completed"


def test_a_retry_adds_only_what_is_new(declare, read, run_until_empty):
    @declare()
    def split(ctx):
        numbers = [1, 2, 3] if ctx.attempt == 1 else [3, 1, 2]
        ctx.add(group(read.using(run_at=timezone.now()).s(each) for each in numbers))
        for each in [7, 7, 7, 8][: ctx.attempt + 1]:
            ctx.add(read.s(each))
        ctx.add(group([], on_completed=read.s(9)), group([]))
        assert read.calls == []
        if ctx.attempt < 3:
            raise ValueError("not yet")

    handle = group(split.s()).enqueue()
    run_until_empty()
    run_jobs()

    assert sorted(read.calls) == [1, 2, 3, 7, 7, 7, 8, 9]
    assert handle.status() is GroupState.COMPLETED


def test_a_call_that_is_rolled_back_does_not_count(declare, read, run_until_empty):
    @declare()
    def split(ctx):
        with suppress(KeyError), transaction.atomic():
            ctx.add(read.s(1), read.s(2))
            raise KeyError
        with transaction.atomic():
            ctx.add(read.s(1))
            ctx.add(read.s(1))
        if ctx.attempt == 1:
            raise ValueError("not yet")
        ctx.add(read.s(1))

    group(split.s()).enqueue()
    run_until_empty()

    assert read.calls == [1, 1, 1]


def test_an_attempt_that_resumes_from_its_cursor_keeps_the_earlier_steps(declare, read, run_until_empty):
    @declare()
    def split(ctx):
        for number in range(ctx.cursor or 0, 4):
            ctx.add(read.s(number))
            if (ctx.attempt, number) == (1, 2):
                raise ValueError("not yet")
            ctx.save_cursor(number + 1)

    group(split.s()).enqueue()
    run_until_empty()

    assert sorted(read.calls) == [0, 1, 2, 3]


@pytest.mark.parametrize("failing_page", [None, 0, 1])
def test_overlapping_pages_add_the_same_jobs_wherever_an_attempt_fails(declare, read, failing_page):
    pages = [[1, 2, 2], [2, 3], [3, 3, 4]]

    @declare(max_attempts=2, retry=Constant(0))
    def split(ctx):
        for page in range(ctx.cursor or 0, 3):
            for number in pages[page]:
                ctx.add(read.s(number))
            ctx.save_cursor(page + 1)
            assert (ctx.attempt, page) != (1, failing_page)

    group(split.s()).enqueue()
    run_jobs(raise_errors=False)

    assert sorted(read.calls) == [1, 2, 2, 3, 3, 4]


def test_a_step_that_is_retried_within_the_attempt_adds_once(declare, read):
    @declare()
    def split(ctx):
        for is_failing in (True, False):
            with suppress(KeyError), ctx.step("split"):
                ctx.add(read.s(1))
                if is_failing:
                    raise KeyError

    group(split.s()).enqueue()
    run_jobs()

    assert read.calls == [1]


def test_an_added_refund_keeps_the_failed_step_from_running_again(declare, read):
    @declare(max_attempts=2, retry=Constant(0))
    def order(ctx):
        try:
            with ctx.step("ship"):
                read.calls.append("ship" if ctx.attempt > 1 else {}["no address"])
        except KeyError:
            ctx.add(read.s("refund"))
            assert ctx.attempt > 1

    group(order.s()).enqueue()
    run_jobs(raise_errors=False)

    assert read.calls == ["refund"]


def test_a_rolled_back_cursor_and_an_overlap_add_nothing_twice(declare, read):
    @declare(max_attempts=2, retry=Constant(0))
    def split(ctx):
        first = ctx.cursor or 0
        ctx.add(read.s(-1))
        for number in range(first, 3):
            for is_kept in (False, True):
                with transaction.atomic():
                    ctx.add(read.s(number))
                    ctx.save_cursor(number)
                    transaction.set_rollback(not is_kept)
            assert (ctx.attempt, number) != (1, 1)

    group(split.s()).enqueue()
    run_jobs(raise_errors=False)

    assert sorted(read.calls) == [-1, 0, 1, 2]


@pytest.mark.parametrize("is_async", [False, True])
def test_equal_steps_are_added_once_from_each_saved_step(declare, read, is_async):
    failures = [2]

    def add(ctx, number):
        ctx.add(read.s(1))
        if number in failures:
            raise ValueError(failures.pop())

    def split(ctx):
        for number in range(4):
            ctx.run_step(f"batch {number}", add, ctx, number)
        ctx.add(read.s(1))

    async def asplit(ctx):
        for number in range(4):
            await ctx.arun_step(f"batch {number}", sync_to_async(add), ctx, number)
        await ctx.aadd(read.s(1))

    group(declare(max_attempts=2, retry=Constant(0))(asplit if is_async else split).s()).enqueue()
    run_jobs(raise_errors=False)

    assert read.calls == [1] * 5


@pytest.mark.parametrize("target", ["job", "group"])
def test_a_dead_member_fails_the_group_and_its_redrive_adds_nothing_twice(declare, read, collect, target):
    broken = [True]

    @declare(max_attempts=1)
    def split(ctx):
        ctx.add(read.s(1) | read.s(2), read.s(3))
        if broken and broken.pop():
            raise ValueError("broken")

    last = chord([split.s()], collect.s(), name="document").enqueue()
    run_jobs(raise_errors=False)
    assert (find_group("document").status(), read.calls) == (GroupState.FAILED, [])

    if target == "job":
        redrive_jobs([ArchivedJob.objects.get(state=JobState.DEAD).id], actor="ada")
    else:
        redrive_group("document", actor="ada")
    run_jobs()

    assert (last.result(), sorted(read.calls)) == ([None, 2, 3], [1, 2, 3])


def test_a_member_that_has_added_cannot_be_edited_and_adds_deleted_steps_again(declare, read):
    broken = [True]

    @declare(max_attempts=1)
    def split(ctx, number):
        ctx.add(read.s(number))
        if broken and broken.pop():
            raise ValueError("broken")

    group(split.s(1)).enqueue()
    run_jobs(raise_errors=False)
    dead = ArchivedJob.objects.get(state=JobState.DEAD).id
    assert edit_job(dead, {"number": 2}, actor="ada").refused == 1

    with connection.cursor() as cursor:
        cursor.execute("delete from pgbroker.archived_job where id <> %s", [dead])  # As retention does.
    redrive_jobs([dead], actor="ada")
    run_jobs()
    assert read.calls == [1]


def test_a_cancel_reaches_all_steps_of_a_chord_that_releases(declare, read):
    @declare()
    def split(ctx):
        ctx.add(chord([read.using(delay=60).s(each) for each in range(3)], read.s(9), on_failure="release"))

    handle = group(split.s(), name="document").enqueue()
    run_jobs()
    assert handle.progress().summary == "1 of 5 completed"

    cancel_group("document", actor="ada")
    run_jobs()
    assert (Job.objects.count(), read.calls, handle.status()) == (0, [], GroupState.CANCELLED)


def test_a_cancel_that_only_changes_the_status_is_reported_and_audited(read):
    handle = group(group(read.s(1)), name="document").enqueue()
    cancel_jobs(Job.objects.get().id, actor="ada")

    report = cancel_group("document", actor="ada")

    assert (report.changed, handle.status()) == (1, GroupState.CANCELLED)
    assert AuditEntry.objects.filter(action=report.action).count() == 1


def test_a_redrive_names_the_members_that_are_still_stopping(declare, read, start, gate):
    @declare()
    def slow():
        gate.wait()

    group(slow.s() | read.s(1), name="document").enqueue()
    start()
    gate.wait_until_arrived()
    cancel_group("document", actor="ada")

    report = redrive_group("document", actor="ada")

    assert [each.job_id for each in report.refusals] == [Job.objects.get(state=JobState.RUNNING).id]
    gate.open()


def test_a_refused_redrive_in_the_background_leaves_the_group_cancelled(read):
    handle = group(read.s(1), name="document", on_failed=read.s(2)).enqueue()
    cancel_group("document", actor="ada")
    run_jobs()

    redrive_group("document", actor="ada", in_background=True)
    run_jobs()

    assert (handle.status(), read.calls) == (GroupState.CANCELLED, [2])


def test_an_async_member_adds(declare, read, run_until_empty):
    @declare()
    async def split(ctx):
        await ctx.aadd(read.s(each) for each in (1, 2))

    handle = group(split.s(), tenant="acme").enqueue()
    run_until_empty()

    assert handle.results() == [None, 1, 2]


def test_a_job_without_a_run_group_cannot_add(declare, read):
    @declare(max_attempts=1)
    def split(ctx):
        ctx.add(read.s(1))

    (split.s() | read.s(2)).enqueue()
    run_jobs(raise_errors=False)

    assert ArchivedJob.objects.get(state=JobState.DEAD).error_class.endswith("InvalidOption")
    assert read.calls == []


def test_an_attempt_that_has_lost_its_lease_adds_nothing(declare, read):
    stops = []

    @declare(max_attempts=1)
    def split(ctx):
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("update pgbroker.job set lease_token = lease_token + 1 where id = %s", [ctx.id])
            try:
                ctx.add(read.s(1))
            except JobStopped as stop:
                stops.append((type(stop), Job.objects.count()))
            transaction.set_rollback(True)

    group(split.s()).enqueue()
    run_jobs()

    assert stops == [(JobStopped, 1)]


@pytest.mark.parametrize("kind", ["atomic", "transaction", "committed"])
def test_a_cancel_succeeds_while_a_member_adds(declare, read, start, gate, kind):
    def add(ctx):
        ctx.add(read.s(1) | read.s(2), read.s(3))
        if kind != "committed":
            gate.wait()

    @declare(atomic=kind == "atomic")
    def split(ctx):
        with transaction.atomic():
            add(ctx)
        gate.wait()

    handle = group(split.s(), name="document").enqueue()
    start()
    gate.wait_until_arrived()

    report = cancel_group("document", actor="ada")
    gate.open()
    wait_until(lambda: not Job.objects.filter(state=JobState.RUNNING).exists(), "the member has finished")
    run_jobs()

    assert (report.requested, report.background_job_id, read.calls) == (1, None, [])
    assert handle.status() is GroupState.CANCELLED
    assert handle.progress().is_finished


def test_a_cancel_reaches_what_a_member_adds_after_it_was_listed(declare, read, monkeypatch):
    @declare()
    def split(ctx):
        ctx.add(group(read.using(delay=60).s(1), completion="all_finished"), read.using(delay=60).s(2))

    def list_then_run(*args):
        found = find_members(*args)
        run_jobs()
        return found

    handle = group(split.s(), name="document").enqueue()
    find_members = group_members.find_live_members
    monkeypatch.setattr(group_members, "find_live_members", list_then_run)

    assert cancel_group("document", actor="ada").changed == 2
    assert (Job.objects.count(), handle.progress().cancelled) == (0, 2)
    assert handle.status() is GroupState.CANCELLED


@pytest.mark.parametrize("holds", ["the open group", "a waiting member"])
def test_a_cancel_succeeds_while_an_atomic_member_holds_locks(declare, read, start, gate, monkeypatch, holds):  # noqa: PLR0917
    monkeypatch.setattr(group_closing, "LOCK_TIMEOUT_MILLISECONDS", 200)
    monkeypatch.setattr(job_batch, "_LOCK_TIMEOUT_MILLISECONDS", 200)

    @declare(atomic=True)
    def split():
        options = {"group": handle} if holds == "the open group" else {"depends_on": waiting}
        read.using(**options).enqueue(1)
        gate.wait()

    handle = open_group("document")
    waiting = handle.add(read.using(delay=3_600).s(2))
    handle.add(split.s())
    start()
    gate.wait_until_arrived()

    assert cancel_group("document", actor="ada").background_job_id
    gate.open()
    wait_until(lambda: not Job.objects.exists(), "all jobs have finished")
    run_jobs()

    assert (read.calls, waiting.status()) == ([], JobState.CANCELLED)
    assert handle.status() is GroupState.CANCELLED
