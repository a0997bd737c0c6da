"""Handlers that block in different ways: sync ones for threads and child processes, async ones for the loop."""

import asyncio
import hashlib
import os
import signal
import time
from multiprocessing import get_context
from pathlib import Path

from asgiref.sync import sync_to_async
from django.db import connection

from django_pgbroker import CircuitBreaker, Constant, current_job, job
from tests.worker_processes.jobs import LIMIT_SECONDS, execute, record_effect


def spin():
    while True:
        pass


#: Ways to be busy for longer than a test waits.
BUSY = {
    "sleep": lambda: time.sleep(LIMIT_SECONDS),
    "python": spin,
    "c code": lambda: hashlib.pbkdf2_hmac("sha256", b"x", b"y", 200_000_000),
    "sql": lambda: execute("select pg_sleep(120)"),
}


@job("executors.busy", retry=Constant(0), max_attempts=1)
def busy(how):
    record_effect("begun")
    BUSY[how]()


@job("executors.busy_async", retry=Constant(0), max_attempts=1)
async def busy_async(how):
    await sync_to_async(record_effect)("begun")
    if how == "await":
        await asyncio.sleep(LIMIT_SECONDS)
    elif how == "python":
        spin()
    else:
        await sync_to_async(BUSY[how])()


@job("executors.wait_for_stop", retry=Constant(0))
def wait_for_stop():
    """Run until a stop is requested."""
    record_effect("begun")
    while not current_job().should_stop():
        time.sleep(0.01)
    record_effect("told")
    current_job().raise_if_stopped()


@job("executors.wait_for_stop_async", retry=Constant(0))
async def wait_for_stop_async():
    await sync_to_async(record_effect)("begun")
    while not current_job().should_stop():
        await asyncio.sleep(0.01)
    await sync_to_async(record_effect)("told")
    current_job().raise_if_stopped()


@job("executors.die_once", retry=Constant(0))
def die_once():
    record_effect("begun")
    if current_job().attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    record_effect("done")


@job("executors.quick_async", retry=Constant(0))
async def quick_async():
    await sync_to_async(record_effect)("done")


def count_effects(job_id):
    """Runs in a forked process."""
    with connection.cursor() as cursor:
        cursor.execute("select count(*) from effect where job_id = %s", [job_id])
        os._exit(0 if cursor.fetchone() == (1,) else 1)


@job("executors.fork", retry=Constant(0), max_attempts=1)
def fork():
    """Spread work over forked processes that each query the database."""
    record_effect("begun")
    forks = [get_context("fork").Process(target=count_effects, args=(current_job().id,)) for _ in range(2)]
    for process in forks:
        process.start()
    for process in forks:
        process.join()
    if any(process.exitcode for process in forks):
        raise RuntimeError(f"a fork ended with {[process.exitcode for process in forks]}")
    record_effect("done")


def fork_and_come_back(ends):
    """Fork, and let both processes leave the handler. The parent waits for the child first."""
    record_effect("begun")
    if pid := os.fork():
        os.waitpid(pid, 0)
        record_effect("done")
        return
    execute("select 1")  # Open a connection with which the child could record an outcome.
    if ends == "raises":
        raise RuntimeError("in the fork")


@job("executors.come_back", retry=Constant(0), max_attempts=1)
def come_back(ends):
    fork_and_come_back(ends)


@job("executors.come_back_atomic", retry=Constant(0), max_attempts=1, atomic=True)
def come_back_atomic(ends):
    fork_and_come_back(ends)


@job("executors.come_back_async", retry=Constant(0), max_attempts=1)
async def come_back_async(ends):
    await sync_to_async(fork_and_come_back)(ends)


@job("executors.come_back_loop", retry=Constant(0), max_attempts=1)
async def come_back_loop(ends):
    if pid := os.fork():
        os.waitpid(pid, 0)
        await sync_to_async(record_effect)("done")
    elif ends == "raises":
        raise RuntimeError("in the fork")


@job("scenario.guarded", retry=Constant(0), max_attempts=20, breaker=CircuitBreaker(failures=2, open_for=1))
def guarded():
    """Fail until the gate ``healthy`` is open. If ``deadly`` is open, kill the first process that runs the job."""
    record_effect("begun")
    is_deadly = execute("select 1 from gate where name = 'deadly'")
    if is_deadly and not execute("select 1 from effect where what = 'killed'"):
        record_effect("killed")
        os.kill(os.getpid(), signal.SIGKILL)
    if not execute("select 1 from gate where name = 'healthy'"):
        raise ConnectionError("refused")
    record_effect("done")


@job("executors.once_async", retry=Constant(0), at_most_once=True)
async def once_async(path, then=None):
    with Path(path).open("a") as file:
        file.write(f"{current_job().id}\n")
    if then == "kill the worker":
        os.kill(os.getpid(), signal.SIGKILL)
    if then == "block":
        await asyncio.sleep(LIMIT_SECONDS)


@job("executors.measure")
def measure(text="", result_size=0):
    return "r" * result_size if result_size else len(text)


@job("executors.measure_async")
async def measure_async(text="", result_size=0):
    return "r" * result_size if result_size else len(text)
