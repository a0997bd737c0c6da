"""FakeJobContext. These tests have no database access."""

import asyncio

import pytest

from django_pgbroker import InvalidOption, JobContext, JobStopped, ResultNotStored, current_job
from django_pgbroker.testing import FakeJobContext


def test_every_public_attribute_can_be_read():
    ctx = FakeJobContext(results={"load": 3}, signals={"paid": 9}, headers={"a": 1}, cursor=7, attempt=2)

    values = {name: getattr(ctx, name) for name in dir(JobContext) if not name.startswith("_")}

    assert [values[name] for name in ("results", "signals", "headers", "cursor")] == [[3], {"paid": 9}, {"a": 1}, 7]
    assert asyncio.run(ctx.aresults()).by_name == {"load": 3}
    assert (ctx.attempt, ctx.deadline) == (2, None)
    assert ctx.idempotency_key != FakeJobContext().idempotency_key


def test_steps_follow_the_rules_of_a_worker():
    ctx = FakeJobContext(steps={"old": 1})

    assert ctx.run_step("old", lambda: 1 / 0) == 1
    assert ctx.run_step("new", lambda: 2) == 2
    with pytest.raises(InvalidOption):
        ctx.run_step("new", lambda: 3)
    assert ctx.steps == {"old": 1, "new": 2}
    assert ctx.run_step("bad", lambda: ...) is ...
    with pytest.raises(ResultNotStored):
        str(ctx.steps["bad"])


def test_progress_and_stopping():
    ctx = FakeJobContext()
    ctx.progress(1, 2, "half")
    assert not ctx.should_stop()

    ctx.request_stop()
    with pytest.raises(JobStopped):
        ctx.save_cursor(5)

    assert (ctx.cursor, ctx.progress_reports) == (5, [(1, 2, "half")])


def test_current_job():
    with FakeJobContext() as ctx:
        assert current_job() is ctx
    assert current_job() is None
