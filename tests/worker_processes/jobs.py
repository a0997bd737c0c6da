"""Handlers for the scenarios. They record their runs in the table ``effect``, and wait for rows in ``gate``."""

import asyncio
import ctypes
import logging
import os
import signal
import threading
import time
from pathlib import Path

from asgiref.sync import sync_to_async
from django.db import connection, transaction

from django_pgbroker import Constant, current_job, job

#: Longer than any hang guard, so that a test cannot pass by outwaiting a handler.
LIMIT_SECONDS = 120


def execute(text, *params):
    with connection.cursor() as cursor:
        cursor.execute(text, params)
        return cursor.fetchall() if cursor.description else []


def record_effect(what):
    """Record an effect of the current job. It is committed immediately, unless a transaction is open."""
    ctx = current_job()
    execute(
        "insert into effect (job_id, lease_token, process_id, what) values (%s, %s, %s, %s)",
        ctx.id, ctx.lease_token, os.getpid(), what,
    )  # fmt: skip


def wait_for_gate(name):
    """Wait until the test opens the gate."""
    deadline = time.monotonic() + LIMIT_SECONDS
    while not execute("select 1 from gate where name = %s", name):
        if time.monotonic() > deadline:
            raise TimeoutError(f"the gate {name} was never opened")
        time.sleep(0.02)


@job("scenario.quick", retry=Constant(0))
def quick():
    record_effect("done")


@job("scenario.gated", retry=Constant(0))
def gated(gate):
    record_effect("begun")
    wait_for_gate(gate)
    record_effect("done")


@job("scenario.sleepy", retry=Constant(0))
def sleepy(seconds):
    """Sleep without using the database, like a CPU-bound handler."""
    record_effect("begun")
    time.sleep(seconds)
    record_effect("done")
    return os.getpid()


@job("scenario.stubborn", retry=Constant(0))
def stubborn():
    record_effect("begun")
    time.sleep(LIMIT_SECONDS)


@job("scenario.stuck_in_logging")
def stuck_in_logging():
    log_handler = logging.StreamHandler()
    with log_handler.lock:
        stubborn()


@job("scenario.stubborn_async", retry=Constant(0), executor="thread")
async def stubborn_async():
    await sync_to_async(record_effect)("begun")
    await asyncio.sleep(LIMIT_SECONDS)


@job("scenario.suicide", retry=Constant(0), max_attempts=3)
def suicide():
    record_effect("begun")
    os.kill(os.getpid(), signal.SIGKILL)


@job("scenario.crash_in_company", retry=Constant(0), max_attempts=1)
def crash_in_company(jobs):
    """Wait until ``jobs`` jobs have started, then kill the process."""
    record_effect("begun")
    while execute("select count(distinct job_id) from effect")[0][0] < jobs:
        time.sleep(0.02)
    os.kill(os.getpid(), signal.SIGKILL)


@job("scenario.wait_for_file", max_attempts=1)
def wait_for_file(path):
    """Wait for a file, without using the database after the start."""
    record_effect("begun")
    while not Path(path).exists():
        time.sleep(0.02)
    Path(f"{path}.{current_job().id}").touch()


@job("scenario.kill_the_first_time", retry=Constant(0))
def kill_the_first_time():
    record_effect("begun")
    if current_job().attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    record_effect("done")


@job("scenario.stepwise", retry=Constant(0))
def stepwise(ctx, steps):
    """Run steps that each wait at a gate. If the gate ``die in N`` is open, kill the process once in step N."""
    results = []
    for number in range(steps):
        ctx.progress(number, steps, f"step {number}")
        with ctx.step(f"step {number}") as step:
            if step.is_new:
                record_effect(f"begun {number}")
                wait_for_gate(f"step {number}")
                if execute("delete from gate where name = %s returning name", f"die in {number}"):
                    os.kill(os.getpid(), signal.SIGKILL)
                record_effect(f"done {number}")
                step.result = os.getpid()
        results.append(step.result)
    return results


@job("scenario.saga", retry=Constant(0))
def saga(ctx):
    """Shipping fails in the first attempt, which is then killed in the middle of the refund."""
    try:
        with ctx.step("ship"):
            if ctx.attempt == 1:
                raise ConnectionError("the carrier is down")
            record_effect("ship")
    except ConnectionError:
        record_effect("begun refund")
        with transaction.atomic(), ctx.step("refund"):
            if ctx.attempt == 1:
                os.kill(os.getpid(), signal.SIGKILL)
            record_effect("refund")


@job("scenario.import_rows", retry=Constant(0))
def import_rows(ctx, rows, dies_at):
    """Write each row in one transaction with the cursor. The first attempt is killed inside a transaction."""
    for number in range(ctx.cursor or 0, rows):
        with transaction.atomic():
            record_effect(f"row {number}")
            if number == dies_at and ctx.attempt == 1:
                os.kill(os.getpid(), signal.SIGKILL)
            ctx.save_cursor(number + 1)


@job("scenario.debugged", retry=Constant(0), timeout=1)
def debugged():
    word = "looked at"
    breakpoint()
    record_effect("done")
    return word


@job("scenario.hopeless", retry=Constant(0), max_attempts=1)
def hopeless(left):
    raise ValueError(f"no such order: {left}")


@job("scenario.mended")
def mended(left):
    """A handler that has been fixed, for redriven jobs."""


@job("scenario.disconnect_worker", max_attempts=1)
def disconnect_worker():
    """Cut the worker's own connections just before returning."""
    record_effect("begun")
    wait_for_gate("outage")
    execute(
        "select pg_terminate_backend(pid, 30000) from pg_stat_activity"
        " where datname = current_database() and application_name ~ '^pgbroker (worker|listener) '"
    )
    return "kept"


@job("scenario.until_interrupted", max_attempts=1)
def until_interrupted(path):
    """Run until interrupted, then create the file. The next run returns at once."""
    if Path(path).exists():
        return
    record_effect("begun")
    try:
        for _ in range(LIMIT_SECONDS * 50):
            time.sleep(0.02)
    finally:
        Path(path).touch()


@job("scenario.once", retry=Constant(0), at_most_once=True)
def once(gate=None, then=None):
    record_effect("begun")
    if gate:
        wait_for_gate(gate)
    if then == "die" and not execute("select 1 from gate where name = 'repaired'"):
        os.kill(os.getpid(), signal.SIGKILL)
    if then == "ignore stops":
        signal.signal(signal.SIGUSR1, signal.SIG_IGN)
        time.sleep(LIMIT_SECONDS)


@job("scenario.once_in_session", at_most_once=True)
def once_in_session(statement):
    """Change the session. Return its earlier process ID and role, and whether the job was prefetched."""
    [found] = execute("select pg_backend_pid(), current_user")
    execute(statement)
    return found, not current_job()._claim.has_begun


@job("scenario.once_in_memory", retry=Constant(0), at_most_once=True)
def once_in_memory(path, then=None):
    """Record the start in a file, which is fast enough for the worker to prefetch."""
    with Path(path).open("a") as file:
        file.write(f"{current_job().id}\n")
    killed = Path(f"{path}.killed")
    if then == "block" and killed.exists():
        return  # Child processes can start jobs out of order, which leaves this one for the next worker.
    if then == "kill the worker":
        killed.touch()
        is_child = threading.current_thread() is threading.main_thread()
        os.kill(os.getppid() if is_child else os.getpid(), signal.SIGKILL)
    if then in ("block", "kill the worker"):
        time.sleep(LIMIT_SECONDS)
    if then == "hold the GIL":
        ctypes.PyDLL(None).sleep(LIMIT_SECONDS)
