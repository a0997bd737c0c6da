"""Handlers for process pool tests. Child processes import this module by name."""

import ctypes
import hashlib
import os
import select
import signal
import threading
import time
from pathlib import Path
from typing import Any

from django.db import connection

from django_pgbroker import Constant, Snooze, current_job, job

LIMIT_SECONDS = 120


def record_event(path: str, event: str) -> None:
    """Append the job ID and an event to a file. Appending a line is atomic."""
    with Path(path).open("a") as file:
        file.write(f"{current_job().id} {event}\n")


def run_statement(text: str) -> Any:
    with connection.cursor() as cursor:
        cursor.execute(text)
        return cursor.fetchone()[0]


def spin() -> None:
    while True:
        pass


def wait_in_many_small_sleeps() -> None:
    for _ in range(LIMIT_SECONDS * 100):
        time.sleep(0.01)


#: Ways for a handler to stay busy for at least a minute.
BUSY = {
    "sleep": lambda: time.sleep(LIMIT_SECONDS),
    "python": spin,
    "small sleeps": wait_in_many_small_sleeps,
    "sql": lambda: run_statement("select pg_sleep(60)"),
    "lock": lambda: threading.Lock().acquire() and threading.Event().wait(LIMIT_SECONDS),
}

#: Ways for a handler to terminate its process.
CRASHES = {
    "kill": lambda: os.kill(os.getpid(), signal.SIGKILL),
    "exit": lambda: os._exit(0),
    "abort": os.abort,
    "segfault": lambda: ctypes.string_at(0),
}


@job("children.answer", retry=Constant(0))
def answer(value: Any = None) -> Any:
    return value


@job("children.nothing", retry=Constant(0))
def nothing() -> None:
    pass


@job("children.fail", retry=Constant(0))
def fail() -> None:
    raise ValueError("bad")


@job("children.where", retry=Constant(0))
def where() -> dict[str, Any]:
    ctx = current_job()
    return {
        "pid": os.getpid(),
        "is_main_thread": threading.current_thread() is threading.main_thread(),
        "database": run_statement("select current_database()"),
        "seen": [ctx.id, ctx.job_type, ctx.queue, ctx.tenant, ctx.attempt],
        "python_path": os.environ.get("PYTHONPATH"),
        "has_deadline": ctx.deadline is not None,
    }


@job("children.end", retry=Constant(0))
def end(path: str, how: str) -> None:
    """Terminate the process on the job's first attempt."""
    record_event(path, "begun")
    if how in CRASHES and current_job().attempt == 1:
        CRASHES[how]()
    record_event(path, "done")


@job("children.busy", retry=Constant(0))
def busy(path: str, how: str) -> None:
    record_event(path, "begun")
    try:
        BUSY[how]()
    finally:
        record_event(path, "left")


@job("children.hash", retry=Constant(0))
def hash_for_long(path: str) -> None:
    """Run C code that doesn't handle signals until it returns."""
    record_event(path, "begun")
    hashlib.pbkdf2_hmac("sha256", b"x", b"y", 200_000_000)
    record_event(path, "done")


@job("children.swallow", retry=Constant(0))
def swallow(path: str) -> None:
    """Swallow every exception, so that only killing the process stops the handler."""
    record_event(path, "begun")
    while True:
        try:
            time.sleep(LIMIT_SECONDS)
        except BaseException:
            record_event(path, "swallowed")


@job("children.polite", retry=Constant(0))
def polite(path: str) -> str:
    """Poll should_stop() and stop when asked."""
    ctx = current_job()
    record_event(path, "begun")
    while not ctx.should_stop():
        time.sleep(0.01)
    record_event(path, "told")
    ctx.raise_if_stopped()
    return "unreachable"


@job("children.beating", retry=Constant(0), heartbeat_timeout=2)
def beating(path: str) -> None:
    """Send heartbeats until the job is stopped."""
    record_event(path, "begun")
    while not current_job().should_stop():
        current_job().heartbeat()
        time.sleep(0.05)
    record_event(path, "told")


@job("children.hungry", retry=Constant(0))
def allocate(megabytes: int) -> int:
    return len(bytearray(megabytes * 1_048_576))


@job("children.open", retry=Constant(0))
def leave_open() -> None:
    with connection.cursor() as cursor:
        cursor.execute("begin")


@job("children.pid", retry=Constant(0))
def get_pid() -> int:
    return os.getpid()


@job("children.slow", retry=Constant(0))
def wait_for_file(path: str, gate: str) -> int:
    record_event(path, "begun")
    while not Path(gate).exists():
        time.sleep(0.01)
    return os.getpid()


def fork_and_use_the_orm() -> None:
    pid = os.fork()
    if pid == 0:
        os._exit(0 if run_statement("select 1") == 1 else 1)
    assert os.waitpid(pid, 0)[1] == 0


@job("children.fork", retry=Constant(0))
def fork() -> int:
    """Query the database from a fork, then check that the parent's connection still works."""
    before = run_statement("select pg_backend_pid()")
    fork_and_use_the_orm()
    assert run_statement("select pg_backend_pid()") == before
    return before


@job("children.leave_fork", retry=Constant(0))
def leave_a_fork_behind() -> int:
    """Fork and kill the parent, leaving the fork running."""
    pid = os.fork()
    if pid == 0:
        time.sleep(LIMIT_SECONDS)
        os._exit(0)
    os.kill(os.getpid(), signal.SIGKILL)
    return pid


@job("children.chatter", retry=Constant(0))
def log_without_pause(ctx) -> None:
    while True:
        ctx.logger.info("x" * 5_000)


@job("children.leave_thread", retry=Constant(0))
def leave_a_thread_behind() -> int:
    """Start a non-daemon thread, which keeps the interpreter from exiting."""
    threading.Thread(target=time.sleep, args=(LIMIT_SECONDS,)).start()
    return os.getpid()


@job("children.system_call", retry=Constant(0))
def wait_in_system_call(fifo: str, call: str, holds_gil: bool) -> int:
    """Wait in C until the pipe has a byte. Unlike Python, C doesn't retry after ``EINTR``."""
    library = (ctypes.PyDLL if holds_gil else ctypes.CDLL)(None)
    descriptor = os.open(fifo, os.O_RDWR)
    threading.Thread(target=time.sleep, args=[LIMIT_SECONDS], daemon=True).start()
    if call == "read":
        return library.read(descriptor, ctypes.create_string_buffer(1), 1)
    return library.poll((ctypes.c_int * 2)(descriptor, select.POLLIN), 1, -1)


class ArrayTooLarge(MemoryError):
    pass


class NotAMemoryError(Exception):
    pass


@job("children.raise", retry=Constant(0))
def raise_like_memory_error(how: str) -> None:
    if how == "cause":
        raise RuntimeError from MemoryError()
    raise {
        "subclass": ArrayTooLarge(),
        "group": ExceptionGroup("tasks", [MemoryError()]),
        "name": NotAMemoryError(),
        "reason": Snooze(1, reason="MemoryError upstream"),
    }[how]


@job("children.repeat")
def repeat(size: int) -> str:
    return "x" * size
