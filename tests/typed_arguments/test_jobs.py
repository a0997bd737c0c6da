"""Typed arguments and results on their way through the database and a worker."""

from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from uuid import UUID

import pytest

from django_pgbroker import (
    JobState,
    RateLimit,
    Unique,
    chord,
    clone_job,
    create_schedule,
    edit_job,
    group,
    redrive_jobs,
    run_schedule_now,
)
from django_pgbroker.models import Job, JobPayload
from django_pgbroker.runtime.signal_sender import flush_signals
from tests.maintenance.waiting import wait_until
from tests.typed_arguments.values import Line, Status

pytestmark = [pytest.mark.oldest, pytest.mark.usefixtures("broker_database")]

LINE = Line(Decimal("1.10"))
DOUBLED = Line(Decimal("2.20"))


def double(line: Line) -> Line:
    return Line(line.price * 2)


async def double_async(line: Line) -> Line:
    return double(line)


def double_each(jobs):
    for each in jobs:
        each.complete(each.arguments)


@pytest.mark.parametrize(
    ("handler", "options"),
    [(double, {}), (double, {"atomic": True}), (double_async, {}), (double_each, {"chunk": 2, "arguments": double})],
)
def test_every_kind_of_handler_gets_and_returns_types(declare, run_until_empty, handler, options):
    handle = declare(**options)(handler).enqueue(LINE)
    assert JobPayload.objects.get(arguments__line__price="1.10").pk == handle.id

    run_until_empty()

    assert handle.result() == DOUBLED


def test_results_keep_their_types_in_workflows(declare, start):
    step = declare()(double)
    collect = declare("tests.collect")(lambda ctx: ctx.results)
    members = group([step.s(LINE)]).enqueue()
    callback = chord([step.s(LINE), step.s(LINE)], collect.s()).enqueue()

    start()

    assert callback.wait(60) == [DOUBLED, DOUBLED]
    wait_until(lambda: not Job.objects.exists(), "all jobs have finished")
    assert members.results() == [DOUBLED]


def test_types_survive_schedules_clones_edits_and_hooks(declare, run_until_empty):
    seen, hooked = [], []

    @declare(max_attempts=1, on_dead=lambda failure: hooked.append(failure.arguments))
    def record(line: Line, status: Status):
        seen.append((line, status.label))
        raise ValueError

    arguments = {"line": LINE, "status": Status.PAID}
    create_schedule("typed", {"job": record.name, "arguments": arguments, "every": 10**7}, actor="test")
    run_schedule_now("typed", actor="test")
    original = JobPayload.objects.get()
    clone_job(original.pk, actor="test")
    for given in (arguments, original.arguments):
        edit_job(record.enqueue(DOUBLED, Status.OPEN).id, given, actor="test")

    run_until_empty()
    flush_signals(30)

    assert seen == [(LINE, "Paid")] * 4
    assert hooked == [arguments] * 4


@pytest.mark.parametrize("unique", [True, Unique(key="{value}")])
def test_equal_values_have_the_same_unique_key(declare, run_until_empty, unique):
    @declare(unique=unique, max_attempts=1)
    def fail(value: Line | object = Status.OPEN):
        raise ValueError

    noon = datetime(2027, 1, 1, 12, tzinfo=UTC)
    pairs = [
        (Decimal("10"), Decimal("10.00")),
        (Decimal("1" * 40), Decimal("1" * 40 + ".0")),
        (Decimal("1" * 39 + "2"),) * 2,
        (noon, noon.astimezone(timezone(timedelta(hours=2)))),
        (Status.PAID, "paid"),
        (LINE, Line(Decimal("1.1"))),
    ]
    first = [fail.enqueue(value) for value, _ in pairs]
    assert len(set(first)) == len(pairs)
    assert [fail.enqueue(value) for _, value in pairs] == first
    assert fail.enqueue() == fail.enqueue(Status.OPEN)

    run_until_empty()
    redrive_jobs([each.id for each in first], actor="test")

    assert [fail.enqueue(value) for _, value in pairs] == first


def test_limits_read_typed_keys_and_costs(declare, start):
    @declare(rate_limit=RateLimit(10, per=86_400, burst=10, key="{account}", cost="{amount}"))
    def pay(amount: Decimal, account: UUID = UUID(int=1)): ...  # noqa: B008

    first = pay.enqueue(Decimal("9.5"))
    start()
    first.wait(60)
    second = pay.enqueue(Decimal(5), UUID(int=1))
    pay.enqueue(Decimal(5), UUID(int=2)).wait(60)

    wait_until(lambda: second.status() is not JobState.PENDING, "the second job was polled")
    assert second.status() in (JobState.PARKED, JobState.SCHEDULED)
