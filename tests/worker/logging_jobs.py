"""Handlers that log or hang. Tests declare them with an executor, and child processes register them on import."""

import asyncio
import logging
import os
import signal
import sys
import threading
import time

from asgiref.sync import sync_to_async

from django_pgbroker import JobLogHandler, job

logger = logging.getLogger(__name__)


def log_and_fail(ctx, text: str, password: str = ""):
    logger.info("start of %s", text)
    thread = threading.Thread(target=ctx.logger.warning, args=("from a thread with %s", password))
    thread.start()
    thread.join()
    try:
        raise KeyError(password)
    except KeyError:
        logger.exception("handled")
    raise ValueError(text)


async def alog_and_fail(ctx, text: str, password: str = ""):
    await asyncio.sleep(0.01)
    await sync_to_async(log_and_fail)(ctx, text, password)


def log_in_a_fork_and_crash():
    if not (pid := os.fork()):
        logger.warning("in the fork")
        os._exit(7)
    logger.info("the fork exited with %s", os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    os.kill(os.getpid(), signal.SIGKILL)


def wait_for_the_bank(ctx):
    while not ctx.should_stop():
        time.sleep(0.01)
    ctx.raise_if_stopped()


async def await_the_bank():
    await asyncio.sleep(120)


def hang(ctx):
    wait_for_the_bank(ctx)


async def ahang():
    async with asyncio.TaskGroup() as group:
        group.create_task(await_the_bank())


async def ahang_in_sync_code(ctx):
    await sync_to_async(wait_for_the_bank)(ctx)


async def ablock_the_loop(ctx):
    wait_for_the_bank(ctx)


def hold_the_gil():
    sum(range(10**14))


if str(getattr(sys.modules["__main__"].__spec__, "name", "")).startswith("django_pgbroker."):
    logger.setLevel(logging.INFO)
    logger.addHandler(JobLogHandler())
    job("tests.log_and_fail", sensitive=["password"])(log_and_fail)
    for handler in (log_in_a_fork_and_crash, hang, ahang, hold_the_gil):
        job(f"tests.{handler.__name__}")(handler)
