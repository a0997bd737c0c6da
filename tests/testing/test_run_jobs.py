"""run_jobs() supports what a worker supports."""

from contextlib import suppress

import pytest
from django.core.exceptions import SynchronousOnlyOperation
from django.test import TestCase

from django_pgbroker import (
    Cancel,
    Constant,
    Dependency,
    InvalidOption,
    JobState,
    RateLimit,
    Snooze,
    Unique,
    UnknownJobType,
    chain,
    chord,
    group,
    job,
    pause_queue,
    run_group,
    send_signal,
)
from django_pgbroker.models import ArchivedJob, Execution, Job, JobProgress
from django_pgbroker.signals import job_dead, job_started
from django_pgbroker.testing import aassert_enqueued, aassert_not_enqueued, arun_jobs, freeze_clock, run_jobs
from tests.testing.support import write, written

pytestmark = [pytest.mark.django_db, pytest.mark.oldest]


@pytest.fixture
def note():
    return job("t.note")(write)


@pytest.fixture
def fail():
    return job("t.fail", max_attempts=1)(lambda: 1 / 0)


def test_jobs_run_by_priority_and_then_in_order_across_queues(note):
    with freeze_clock():
        note.enqueue("first")
        note.using(queue="mail").enqueue("second")
        note.enqueue("third")
        note.using(priority="user").enqueue("urgent")
        run_jobs()

    assert written() == ["urgent", "first", "second", "third"]


def test_delayed_paused_and_unselected_jobs_are_left(note, fail):
    fail.enqueue()
    note.using(delay=3600).enqueue("later")
    note.using(queue="paused").enqueue("paused")
    pause_queue("paused", actor="test")
    handle = note.enqueue("now")

    assert [run.id for run in run_jobs(note)] == [handle.id]
    assert Job.objects.count() == 3


def test_the_handlers_exception_is_raised_and_a_later_call_continues(note, fail):
    failed = fail.enqueue()
    note.enqueue("next")

    with pytest.raises(ZeroDivisionError) as raised:
        run_jobs()

    assert raised.traceback[-1].name == "<lambda>"
    assert (failed.status(), written()) == (JobState.DEAD, [])
    run_jobs()
    assert written() == ["next"]


def test_even_a_short_backoff_waits_for_the_next_call(fail):
    fail.using(max_attempts=3, retry=Constant(0.001)).enqueue()

    [run] = run_jobs(raise_errors=False)

    assert (run.attempt, run.state, type(run.error)) == (1, JobState.SCHEDULED, ZeroDivisionError)


@pytest.mark.parametrize(("directive", "state"), [(Snooze(60), JobState.SCHEDULED), (Cancel(), JobState.CANCELLED)])
def test_snooze_and_cancel_are_not_errors(directive, state):
    handle = job("t.directive")(lambda: directive).enqueue()

    [run] = run_jobs()

    assert (run.state, handle.status(), run.error) == (state, state, None)


def test_ctrl_c_is_never_swallowed():
    @job("t.interrupted")
    def interrupted():
        raise KeyboardInterrupt

    interrupted.enqueue()
    with pytest.raises(KeyboardInterrupt):
        run_jobs(raise_errors=False)


def test_an_endless_loop_fails_the_test():
    again = job("t.again")(lambda: again.enqueue().id)
    again.enqueue()

    with pytest.raises(AssertionError, match="t.again: 3"):
        run_jobs(max_jobs=3)

    assert list(Job.objects.values_list("state", "attempt")) == [(JobState.PENDING, 0)]


def test_chains_groups_and_chords():
    double = job("t.double", atomic=True)(lambda n: 2 * n)
    total = job("t.total")(lambda ctx: sum(ctx.results))
    last = chain(chord(group(double.s(n) for n in (1, 2, 3)), total.s()), total.s()).enqueue()

    assert len(run_jobs(max_jobs=5)) == 5
    assert last.result() == 12


@pytest.mark.parametrize("fails", [False, True])
def test_run_group_callbacks(note, fail, fails):
    with run_group("g", on_completed=note.s("completed"), on_failed=note.s("failed")) as members:
        note.using(group=members).enqueue("member")
        if fails:
            fail.using(group=members).enqueue()

    run_jobs(raise_errors=False)

    assert written() == ["member", "failed" if fails else "completed"]
    assert not Job.objects.exists()


@pytest.mark.parametrize("raise_errors", [False, True])
def test_a_failure_cancels_all_dependents(note, fail, raise_errors):
    last = chain(fail.s(), *(note.s("never") for _ in range(12))).enqueue()

    with suppress(ZeroDivisionError):
        run_jobs(raise_errors=raise_errors)

    assert (last.status(), written()) == (JobState.CANCELLED, [])


def test_signals_and_deferred_dependencies(note):
    later = Dependency({"kind": "job", "key": "load"}, deferred=True, deadline=3600)
    note.using(depends_on=[later, {"kind": "signal", "name": "paid", "deadline": 3600}]).enqueue("ship")
    assert run_jobs() == []

    send_signal("paid")
    job("t.start")(lambda: note.using(key="load").enqueue("load").id).enqueue()
    run_jobs()

    assert written() == ["load", "ship"]


def middleware(call_next):
    return lambda ctx: [write("middleware"), call_next(ctx)]


def test_middleware_signals_and_hooks_run_in_the_tests_transaction(settings):
    def receive(signal, **kwargs):
        write("started" if signal is job_started else "dead")

    settings.PGBROKER = {"MIDDLEWARE": [f"{__name__}.middleware"]}
    hooks = {"on_failure": lambda failure: write(None), "on_dead": lambda failure: write(f"after {written()[-1]}")}
    job("t.hooked", max_attempts=1, **hooks)(lambda: 1 / 0).enqueue()
    job_started.connect(receive)
    job_dead.connect(receive)
    try:
        run_jobs(raise_errors=False)
    finally:
        job_started.disconnect(receive)
        job_dead.disconnect(receive)

    assert written() == ["started", "middleware", "dead", "after dead"]


def test_steps_and_progress_survive_a_failure():
    @job("t.steps", retry=Constant(0))
    def steps(ctx):
        ctx.run_step("write", write, "once")
        ctx.progress(1, 4)
        return 1 / (ctx.attempt - 1)

    handle = steps.enqueue()
    with pytest.raises(ZeroDivisionError):
        run_jobs()
    assert JobProgress.objects.values_list("done", "total").get() == (1, 4)

    run_jobs()
    assert (written(), handle.result()) == (["once"], 1)


def test_a_job_that_lost_its_lease_completes_in_its_next_attempt():
    @job("t.slow")
    def slow(ctx):
        if ctx.attempt == 1:
            ctx.progress(1, 4)
            Job.objects.update(
                state=JobState.PENDING, lease_token=None, leased_at=None, lease_expires_at=None, started_at=None,
                worker=None,
            )  # fmt: skip
        return ctx.attempt

    handle = slow.enqueue()
    run_jobs()
    assert (handle.status(), handle.result()) == (JobState.COMPLETED, 2)


def test_a_chunk_is_recorded_before_the_error_of_one_job_is_raised():
    @job("t.chunk", chunk=3, arguments=dict, max_attempts=1)
    def chunk(jobs):
        write(str(len(jobs)))
        jobs[0].fail(KeyError())

    chunk.enqueue_many({"n": n} for n in range(5))
    with pytest.raises(KeyError):
        run_jobs()
    assert ArchivedJob.objects.count() == 3

    assert [run.state for run in run_jobs(raise_errors=False)] == [JobState.DEAD, JobState.COMPLETED]
    assert written() == ["3", "2"]


@pytest.mark.parametrize("options", [{"executor": "process"}, {"concurrency": 1}, {"heartbeat_timeout": 30}])
def test_job_options(options):
    job("t.options", **options)(write).enqueue_many({"text": text} for text in "abc")

    run_jobs()

    assert written() == list("abc")


def test_tenants_take_turns_in_a_fair_queue(settings, note, fail):
    settings.PGBROKER = {"QUEUES": {"default": {"fair": True}}}
    for tenant in "aaabbb":
        note.using(tenant=tenant).enqueue(tenant)
    for tenant in "uvwxyz":
        fail.using(tenant=tenant).enqueue()

    run_jobs(note)

    assert set(written()[:3]) == {"a", "b"}
    assert len(written()) == 6


def test_deliver_twice_repeats_only_unprotected_work(note):
    @job("t.twice", max_attempts=1)
    def twice(ctx):
        ctx.run_step("step", write, "step")
        write("plain")
        deliveries.append((ctx.idempotency_key, ctx.lease_token))

    deliveries = []
    handle = twice.enqueue()
    job("t.atomic", atomic=True)(write).enqueue("atomic")

    run_jobs(deliver_twice=True)

    assert sorted(written()) == ["atomic", "plain", "plain", "step"]
    [(key, token), (second_key, second_token)] = deliveries
    assert key == second_key
    assert token < second_token
    assert (handle.status(), Execution.objects.filter(job_id=handle.id).count()) == (JobState.COMPLETED, 2)


@pytest.mark.parametrize(
    "options",
    [
        {"rate_limit": RateLimit(2, per=3600, burst=2)},
        {"rate_limit": RateLimit(1, per=3600, key="{text}")},
        {"concurrency": 1},
        {"sequence_key": "all"},
        {"unique": True},
        {"unique": Unique(period=600)},
    ],
)
def test_deliver_twice_is_not_held_up_by_limits_or_keys(options):
    limited = job("t.limited", **options)(write)
    handles = [limited.enqueue(text) for text in "ab"]

    run_jobs(deliver_twice=True)

    assert written() == list("aabb")
    assert {handle.status() for handle in handles} == {JobState.COMPLETED}


@pytest.mark.parametrize(
    ("args", "options", "error"),
    [
        (["t.typo"], {}, UnknownJobType),
        ([write], {}, InvalidOption),
        ([], {"max_jobs": 0}, InvalidOption),
        ([], {"schedules": True}, InvalidOption),
    ],
)
def test_bad_arguments(args, options, error):
    with pytest.raises(error):
        run_jobs(*args, **options)


class AsyncTests(TestCase):
    async def test_async_helpers(self):
        note = job("t.note")(write)

        @job("t.async")
        async def parent():
            await note.aenqueue("child")

        async with freeze_clock() as clock:
            await parent.using(delay=60).aenqueue()
            await aassert_enqueued(parent)
            await clock.aadvance(60)
            assert [run.job_type for run in await arun_jobs()] == ["t.async", "t.note"]
        await aassert_not_enqueued()
        with pytest.raises(SynchronousOnlyOperation, match="arun_jobs"):
            run_jobs()
