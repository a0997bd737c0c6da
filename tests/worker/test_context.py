"""Test JobContext and current_job()."""

import threading

from asgiref.sync import sync_to_async

from django_pgbroker.registry import JobType
from django_pgbroker.worker.handlers.context import JobContext, current_job
from django_pgbroker.worker.handlers.executor import Executor
from django_pgbroker.worker.handlers.interruption import Interruptible
from django_pgbroker.worker.handlers.link import Directory, HandlerHeartbeats
from tests.worker.claims import make_claim
from tests.worker.links import FakeLink


def run(handler, *, arguments=None, stopping=(), **columns):
    """Run ``handler`` and return the result. Claims with lease tokens in ``stopping`` are asked to stop."""
    directory = Directory({1: JobType("tests.any", handler)}, {1: "mail"})
    claim = make_claim(arguments=arguments, **columns)
    executor = Executor(directory, 1000, FakeLink(stopping), HandlerHeartbeats())
    return executor.execute(claim, Interruptible())


def test_context_exposes_job_attributes():
    seen = []
    result = run(
        lambda ctx: seen.extend([ctx]),
        attempt=2, max_attempts=5, correlation_id="c-1", headers='{"trace": "abc"}', deadline_at=1_700_000_000.0,
    )  # fmt: skip
    assert result.error is None
    [ctx] = seen
    assert isinstance(ctx, JobContext)
    assert (ctx.id, ctx.job_type, ctx.queue, ctx.tenant) == (7, "tests.any", "mail", "acme")
    assert (ctx.attempt, ctx.max_attempts, ctx.lease_token) == (2, 5, 70)
    assert (ctx.correlation_id, ctx.headers) == ("c-1", {"trace": "abc"})
    assert ctx.deadline_at.isoformat() == "2023-11-14T22:13:20+00:00"
    assert ctx.idempotency_key == "pgbroker-job-7"


def test_deadline_headers_and_correlation_id_default_to_empty():
    seen = []
    run(lambda ctx: seen.extend([ctx]))
    assert (seen[0].deadline_at, seen[0].headers, seen[0].correlation_id) == (None, {}, None)


def test_ctx_is_passed_alongside_arguments():
    assert run(lambda ctx, left, right: [ctx.id, left, right], arguments={"left": 1, "right": 2}).result == "[7,1,2]"


def test_current_job_works_without_ctx_parameter():
    assert run(lambda: current_job().id).result == "7"
    assert current_job() is None


def test_current_job_works_in_async_handlers_and_sync_to_async():
    async def handler():
        inner = await sync_to_async(lambda: current_job().id)()
        return [current_job().id, inner]

    assert run(handler).result == "[7,7]"
    assert current_job() is None


def test_sync_to_async_runs_in_slot_thread():
    async def handler():
        return await sync_to_async(threading.get_ident)()

    assert run(handler).result == str(threading.get_ident())


def test_should_stop_is_true_only_for_stopped_job():
    assert run(lambda ctx: ctx.should_stop(), stopping={70}).result == "true"
    assert run(lambda ctx: ctx.should_stop(), stopping={80}).result == "false"
