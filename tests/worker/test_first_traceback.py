"""A failure is logged with its traceback the first time, and tracebacks start at the handler."""

import logging
import traceback
from inspect import iscoroutinefunction

import pytest
from django.db import transaction
from django.utils.decorators import sync_and_async_middleware

from django_pgbroker.models import Execution
from tests.worker.handlers import declare, gate
from tests.worker.workers import quick_settings, run_until_empty, start

__all__ = ["declare", "gate", "quick_settings", "run_until_empty", "start"]


@sync_and_async_middleware
def pass_on(call_next):
    def middleware(ctx):
        return call_next(ctx)

    # Other test modules register async job types.
    return call_next if iscoroutinefunction(call_next) else middleware


def list_logged(caplog):
    """Return the functions of each failure's traceback."""
    records = [each for each in caplog.records if getattr(each, "event", None) in ("job.failed", "job.dead")]
    return [each.exc_info and [frame.name for frame in traceback.extract_tb(each.exc_info[2])] for each in records]


def test_each_error_has_a_traceback_the_first_time_and_as_a_dead_letter(declare, run_until_empty, caplog):
    @declare(max_attempts=5)
    def charge(ctx):
        raise NameError("ordr") if ctx.attempt < 3 else KeyError("total")

    charge.enqueue()
    with caplog.at_level(logging.WARNING):
        run_until_empty()
    assert list_logged(caplog) == [["charge"], None, ["charge"], None, ["charge"]]


@pytest.mark.parametrize("kind", ["plain", "async", "atomic", "chunk", "decorated", "middleware", "step"])
def test_tracebacks_start_at_the_handler(declare, run_until_empty, caplog, settings, kind):
    def charge(ctx):
        ctx.run_step("divide", divmod, 1, 0) if kind == "step" else 1 / 0

    async def acharge():
        1 / 0  # noqa: B018

    def push(jobs):
        1 / 0  # noqa: B018

    if kind == "middleware":
        settings.PGBROKER = {**settings.PGBROKER, "MIDDLEWARE": [f"{__name__}.pass_on"]}
    handler = {"async": acharge, "chunk": push, "decorated": transaction.atomic(charge)}.get(kind, charge)
    options = {"atomic": {"atomic": True}, "chunk": {"chunk": 2, "arguments": dict}}.get(kind, {})
    declare(max_attempts=2, **options)(handler).enqueue()
    with caplog.at_level(logging.WARNING):
        run_until_empty()

    assert [frames[0] for frames in list_logged(caplog)] == [handler.__name__] * 2
    stored = Execution.objects.values_list("traceback", flat=True)
    assert [text.splitlines()[1].rpartition(" ")[2] for text in stored] == [handler.__name__] * 2
