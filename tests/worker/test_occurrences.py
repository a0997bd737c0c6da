"""Test ``ctx.occurrence`` end to end, from the scheduler tick to the running handler."""

from datetime import timedelta

from django_pgbroker.domain.schedules.occurrence_header import Missed

MINUTE = timedelta(minutes=1)


def test_handler_sees_occurrence_cause_and_missed_runs(schedules, declare, run_until_empty):
    seen = {}

    @declare()
    def report(ctx, text):
        seen[text] = (ctx.occurrence, ctx.headers)

    @declare()
    def plain(ctx):
        seen["plain"] = (ctx.occurrence, ctx.headers)

    begin = schedules.now.replace(microsecond=0) - 10 * MINUTE
    fresh = schedules.add(
        "fresh", job="tests.report", arguments={"text": "fresh"}, every=600, anchor=begin, since=begin + MINUTE,
    )  # fmt: skip
    schedules.add(
        "late", job="tests.report", arguments={"text": "late"}, every=3600, anchor=begin - MINUTE,
        since=begin - 200 * MINUTE, grace=1,
    )  # fmt: skip
    schedules.add(
        "group", every=600, anchor=begin, since=begin + MINUTE,
        run_group={"jobs": {"a": {"job": "tests.report", "arguments": {"text": "member"}}}},
    )  # fmt: skip
    plain.enqueue()
    assert schedules.tick().made == 3

    assert run_until_empty() == 0

    occurrence, headers = seen["fresh"]
    assert (occurrence.schedule, occurrence.scheduled_for, occurrence.cause) == ("fresh", begin + 10 * MINUTE, "due")
    assert occurrence.missed is None
    assert headers == {}
    late = seen["late"][0]
    last = begin - MINUTE
    assert (late.schedule, late.scheduled_for, late.cause) == ("late", last, "misfire")
    assert late.missed == Missed(4, True, last - 180 * MINUTE, last)
    assert seen["member"][0].schedule == "group"
    assert seen["plain"] == (None, {})
    assert schedules.of("archived_job", "state", fresh) == [10]


def test_queue_behind_runs_occurrences_in_order(schedules, declare, run_until_empty):
    order = []

    @declare()
    def step(ctx):
        order.append(ctx.occurrence.scheduled_for)

    begin = schedules.now.replace(microsecond=0) - 5 * MINUTE
    line = schedules.add(
        "line", job="tests.step", every=60, anchor=begin, since=begin, grace=3600, overlap="queue_behind"
    )
    schedules.tick_until_done()
    assert run_until_empty(concurrency=4) == 0
    assert order == schedules.made(line)
    assert len(order) >= 6
