"""Each test runs against the job tables, inline in a ``TestCase`` and inline with real commits."""

from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from cryptography.fernet import Fernet
from django.db import transaction
from django.utils import timezone, translation

import django_pgbroker as broker
from django_pgbroker import Constant, Dependency, GroupState, JobState, chain, chord, group, job, signals
from django_pgbroker.inline.memory import forget_all
from django_pgbroker.testing import assert_enqueued, assert_not_enqueued, run_jobs
from tests.testing.support import write, written


@pytest.fixture(
    autouse=True,
    params=[
        pytest.param(False, id="tables", marks=pytest.mark.django_db),
        pytest.param(True, id="inline-TestCase", marks=pytest.mark.django_db),
        pytest.param(True, id="inline-commit", marks=pytest.mark.django_db(transaction=True)),
    ],
)
def configure(request, settings):
    def configure(**more):
        settings.PGBROKER = {"INLINE": request.param, **more}

    configure()
    yield configure
    forget_all()


@pytest.fixture
def echo():
    @job("test.echo")
    def echo(ctx, value=None):
        return list(ctx.results) if value is None else value

    return echo


@pytest.fixture
def fail():
    @job("test.fail", max_attempts=2, retry=Constant(0))
    def fail():
        raise KeyError("broken")

    return fail


def test_the_handler_receives_decoded_copies_and_results_are_encoded():
    @job("test.price")
    def price(amount: Decimal, at: datetime, items: list):
        items.append("changed")
        return {"total": amount * 2, "at": at, "items": items}

    items, at = ["book"], datetime(2026, 1, 1, tzinfo=UTC)
    handle = price.enqueue(Decimal("1.50"), at, items)
    assert_enqueued(price, amount=Decimal("1.50"))
    [run] = run_jobs()

    assert (run.id, run.attempt, run.state) == (handle.id, 1, JobState.COMPLETED)
    assert handle.wait() == {"total": Decimal("3.00"), "at": at, "items": ["book", "changed"]}
    assert items == ["book"]
    assert broker.JobHandle(handle.id).job_type() == "test.price"
    assert_not_enqueued()


def test_invalid_arguments_and_large_results_are_refused(configure, echo):
    configure(RESULT_LIMIT_BYTES=1024)

    with pytest.raises(broker.InvalidPayload):
        echo.enqueue(object())
    with pytest.raises(broker.InvalidArguments):
        broker.enqueue("test.echo", {"unknown": 1})
    assert_not_enqueued()
    handle = echo.enqueue("x" * 2000)
    run_jobs()

    assert handle.status() is JobState.COMPLETED
    with pytest.raises(broker.ResultNotStored):
        handle.result()


def test_a_rollback_discards_jobs_and_workflows(echo):
    with transaction.atomic():
        kept = echo.enqueue(1)
        with transaction.atomic():
            lost = [echo.enqueue(2), chord([echo.s(3)], echo.s()).enqueue()]
            transaction.set_rollback(True)
        assert kept.status() is JobState.PENDING
        with pytest.raises(broker.CannotWait):
            kept.wait()

    assert [run.id for run in run_jobs()] == [kept.id]
    for handle in lost:
        with pytest.raises(broker.JobNotFound):
            handle.status()


def test_an_invalid_step_discards_the_whole_workflow(echo):
    with pytest.raises(broker.InvalidPayload):
        chord([echo.s(1)], echo.s(object())).enqueue()

    assert run_jobs() == []


def test_workflows_pass_results_in_order(echo):
    handles = [
        (echo.s(1) | echo.s() | echo.s()).enqueue(),
        chord([echo.s(1), chain(echo.s(2), echo.s(3)), group(echo.s(4), echo.s(5)), echo.s(6)], echo.s()).enqueue(),
        chain(echo.s(1), group(echo.s(), echo.s(2)), echo.s()).enqueue(),
        chord([], echo.s()).enqueue(),
        *broker.enqueue_many([echo.s(7), echo.s(8)]),
    ]
    run_jobs()

    assert [each.result() for each in handles] == [[[1]], [1, 3, 4, 5, 6], [[1], 2], [], 7, 8]


@pytest.mark.parametrize(
    ("policy", "state"), [("cancel", JobState.CANCELLED), ("release", JobState.COMPLETED), ("hold", JobState.BLOCKED)]
)
def test_dependents_of_a_failed_job_follow_their_policy(echo, fail, policy, state):
    handles = [
        chain(fail.s(), echo.s(1), echo.s(2), on_failure=policy).enqueue(),
        chord([fail.s(), echo.s(1)], echo.s(), on_failure=policy).enqueue(),
        echo.using(depends_on=Dependency(fail.enqueue(), policy)).enqueue(),
    ]
    run_jobs(raise_errors=False)

    assert [each.status() for each in handles] == [state] * 3


@pytest.mark.parametrize(
    ("completion", "state", "callbacks"),
    [("all", GroupState.FAILED, ["ended", "failed"]), ("any", GroupState.COMPLETED, ["completed", "ended"])],
)
def test_a_run_group_counts_its_members_and_runs_its_callbacks(echo, fail, completion, state, callbacks):
    record = job("test.record")(write)
    options = {f"on_{name}": record.s(name) for name in ("completed", "failed", "ended")}

    with broker.run_group("import", completion=completion, **options) as members:
        members.enqueue(echo, {"value": 1}, name="first")
        members.add(fail.s())
        assert members.progress().members == 2
    run_jobs(raise_errors=False)

    assert broker.find_group("import") == members
    assert (members.status(), members.results().by_name, sorted(written())) == (state, {"first": 1}, callbacks)
    assert (members.progress().completed, members.progress().failed, members.progress().is_finished) == (1, 1, True)
    with pytest.raises(broker.GroupSealed):
        members.add(echo.s(2))
    with pytest.raises(broker.NameTaken):
        broker.open_group("import")


def test_progress_counts_the_jobs_of_nested_groups(echo, fail):
    outer = group(echo.s(1), group(echo.s(2) | echo.s(3), fail.s() | echo.s(4))).enqueue()
    assert outer.progress().members == 5
    run_jobs(raise_errors=False)
    assert (*outer.progress()[:4], outer.progress().is_finished) == (5, 3, 1, 1, True)


def test_a_nested_group_has_the_tenant_of_its_parent():
    with pytest.raises(broker.ForeignDependency):
        broker.open_group("inner", parent=broker.open_group("outer", tenant="a"), tenant="b")


def test_an_open_group_finishes_after_its_seal(echo):
    members = broker.open_group("open")
    members.add(echo.s(1))
    after = echo.using(depends_on=members).enqueue()
    run_jobs()
    assert after.status() is JobState.BLOCKED

    assert (members.seal(), members.seal()) == (True, False)
    run_jobs()

    assert after.result() == [1]


def test_a_retry_keeps_steps_and_progress_but_not_a_rolled_back_cursor():
    @job("test.long", retry=Constant(0))
    def long(ctx):
        ctx.run_step("first", write, "once")
        ctx.progress(ctx.attempt, 2)
        ctx.heartbeat()
        if ctx.attempt == 1:
            ctx.save_cursor("kept")
            with transaction.atomic():
                ctx.save_cursor("rolled back")
                raise KeyError
        return ctx.cursor

    handle = long.enqueue()
    runs = run_jobs(raise_errors=False)

    assert [(run.attempt, type(run.error)) for run in runs] == [(1, KeyError), (2, type(None))]
    assert (handle.result(), handle.progress().percent, written()) == ("kept", 100, ["once"])


def test_an_atomic_job_rolls_back_its_writes_and_its_jobs():
    record = job("test.record")(write)

    @job("test.atomic", atomic=True, retry=Constant(0))
    def atomic(ctx):
        write(f"attempt {ctx.attempt}")
        record.enqueue(f"child {ctx.attempt}")
        if ctx.attempt == 1:
            raise KeyError

    atomic.enqueue()
    run_jobs(raise_errors=False)

    assert written() == ["attempt 2", "child 2"]


def test_async_and_chunked_handlers(echo):
    @dataclass
    class Item:
        number: int

    @job("test.async")
    async def later(ctx):
        async with ctx.step("enqueue") as step:
            step.result = (await echo.aenqueue(list(await ctx.aresults()))).id
        return step.result

    @job("test.chunk", chunk=2, arguments=Item)
    def chunked(jobs):
        for each in jobs:
            each.complete([each.arguments.number, len(jobs)])

    handle, items = (echo.s(1) | later.s()).enqueue(), chunked.enqueue_many([{"number": n} for n in range(3)])
    run_jobs()

    assert broker.JobHandle(handle.result()).result() == [1]
    assert [each.result() for each in items] == [[0, 2], [1, 2], [2, 1]]


def test_signals_and_hooks_are_delivered_in_order():
    seen = []
    names = {getattr(signals, f"job_{name}"): name for name in ("enqueued", "started", "failed", "retried", "dead")}

    def receive(signal, **_):
        seen.append(names[signal])

    @job("test.hooks", max_attempts=2, retry=Constant(0), on_dead=lambda failure: seen.append(failure.arguments))
    def hooks(number):
        raise KeyError("broken")

    for signal in names:
        signal.connect(receive)
    try:
        handle = hooks.enqueue(1)
        run_jobs(raise_errors=False)
    finally:
        for signal in names:
            signal.disconnect(receive)

    assert seen == ["enqueued", "started", "failed", "retried", "started", "failed", "dead", {"number": 1}]
    with pytest.raises(broker.JobFailed, match="broken"):
        handle.result()


def test_middleware_tenants_tags_and_sensitive_arguments(configure, caplog):
    configure(MIDDLEWARE=["django_pgbroker.middleware.LocaleMiddleware"], ENCRYPTION_KEYS=[Fernet.generate_key()])

    @job("test.secret", sensitive=["password"])
    def secret(ctx, password):
        ctx.logger.warning("Using %s", password)
        return [password[::-1], translation.get_language(), timezone.get_current_timezone_name(), ctx.tenant]

    with translation.override("de"), timezone.override("Asia/Tokyo"):
        handle = secret.using(tenant="default", tags=["order"]).enqueue("correct horse")
    run_jobs()

    assert handle.result() == ["esroh tcerroc", "de", "Asia/Tokyo", "default"]
    assert broker.jobs_for("order") == [handle]
    assert "Using" in caplog.text
    assert "correct horse" not in caplog.text


def test_run_jobs_raises_the_error_of_a_handler(fail):
    fail.enqueue()

    with pytest.raises(KeyError):
        run_jobs()


def test_a_member_adds_each_step_once(echo):
    @job("test.split", max_attempts=2, retry=Constant(0))
    def split(ctx):
        ctx.add(echo.s(1), echo.s(2) | echo.s(3), echo.s())
        if ctx.attempt == 1:
            raise KeyError("broken")
        return 0

    last = chord([echo.s(5) | split.s()], echo.s()).enqueue()
    run_jobs(raise_errors=False)

    assert last.result() == [0, 1, 3, [0]]
