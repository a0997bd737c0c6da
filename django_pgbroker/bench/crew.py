"""Start, monitor and stop the worker processes of a benchmark."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from multiprocessing import get_context
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from typing import Any

from django_pgbroker.bench.errors import BenchError
from django_pgbroker.bench.interrupts import interrupts_held_back, no_interrupts
from django_pgbroker.bench.worker_process import Assignment, run_worker
from django_pgbroker.domain.plurals import counted
from django_pgbroker.domain.states import Outcome
from django_pgbroker.store.gateway import Gateway

#: The time allowed for start-up, plus an allowance per process for machines with few CPUs.
_READY_SECONDS = 60.0
_READY_SECONDS_EACH = 3.0

_STOP_SECONDS = 10.0
_PROGRESS_SECONDS = 5.0

#: Give up if no job completes for this long.
_STALL_SECONDS = 60.0

_SESSIONS = """
select count(*) from pg_stat_activity
where datname = current_database() and application_name like any (%s)
"""

_WORKERS = "select count(*) from pgbroker.worker where stopped_at is null and process_id = any (%s)"

_COUNTS = """
select coalesce(sum(jobs) filter (where outcome = %(completed)s), 0)::bigint,
    coalesce(sum(jobs) filter (where outcome <> %(completed)s), 0)::bigint
from pgbroker.stat_minute
"""

_ROOM = """
select current_setting('max_connections')::int - (select count(*) from pg_stat_activity)::int
    - current_setting('superuser_reserved_connections')::int
"""


@dataclass(frozen=True)
class Member:
    """A worker process and the pipe that it reports through."""

    process: BaseProcess
    pipe: Connection

    @property
    def process_id(self) -> int:
        assert self.process.pid is not None
        return self.process.pid

    def check(self) -> None:
        """Raise ``BenchError`` if the process has exited."""
        if not self.process.is_alive():
            raise BenchError(
                f"A worker process exited unexpectedly with status {self.process.exitcode}. See its output above."
            )


@contextmanager
def start_crew(gateway: Gateway, assignment: Assignment, processes: int = 1) -> Iterator[list[Member]]:
    """Start worker processes and wait until they are connected. Stop them afterwards, and kill any that don't exit.

    Raises:
        BenchError: The server has too few free connections, or a process doesn't start.
    """
    _require_room(gateway, assignment, processes)
    members: list[Member] = []
    try:
        for _ in range(processes):
            with interrupts_held_back():
                members.append(_start(assignment))
        _wait_until_ready(gateway, assignment, members)
        yield members
    finally:
        with no_interrupts():
            _stop(members)


def wait_until_completed(
    gateway: Gateway,
    jobs: int,
    members: list[Member],
    tell: Callable[[int], None] = lambda _: None,
    *,
    failures: int = 0,
) -> None:
    """Wait until ``jobs`` jobs have completed. The database's counters must have been empty at the start.

    Args:
        log: Receives the number of completed jobs every five seconds.
        failures: The number of executions that are expected to fail.

    Raises:
        BenchError: A worker exited, too many executions failed, or no job completed for a minute.
    """
    done, moved_at, told_at = 0, time.monotonic(), time.monotonic()
    while (now_done := count_completed(gateway, failures)) < jobs:
        now = time.monotonic()
        if now_done > done:
            done, moved_at = now_done, now
        if now - moved_at > _STALL_SECONDS:
            raise BenchError(f"No job has completed for a minute, with {jobs - done:,} of {jobs:,} remaining.")
        for member in members:
            member.check()
        if now - told_at > _PROGRESS_SECONDS:
            told_at = now
            tell(done)
        time.sleep(0.05)


def count_completed(gateway: Gateway, failures: int = 0) -> int:
    """Count the completed jobs in the statistics table, which is small and is updated by each acknowledgement.

    Raises:
        BenchError: More than ``failures`` executions had another outcome.
    """
    [(completed, others)] = gateway.connection.execute(_COUNTS, {"completed": int(Outcome.COMPLETED)}).fetchall()
    if others > failures:
        raise BenchError(f"The result is invalid: {counted(others, 'execution')} did not complete.")
    return int(completed)


def _start(assignment: Assignment) -> Member:
    context = get_context("spawn")
    ours, theirs = context.Pipe(duplex=False)
    process = context.Process(target=run_worker, args=(assignment, theirs), daemon=True)
    process.start()
    theirs.close()
    return Member(process, ours)


def _require_room(gateway: Gateway, assignment: Assignment, processes: int) -> None:
    """Check that the server has connections for polling, heartbeats, listening, maintenance and ORM handlers."""
    each = 2 + assignment.listens + assignment.has_duties
    each += assignment.concurrency if assignment.handler in ("orm", "atomic") else 0
    [(room,)] = gateway.connection.execute(_ROOM, prepare=False).fetchall()
    if processes * each > room:
        raise BenchError(
            f"The benchmark needs {processes * each} connections for "
            f"{counted(processes, 'worker process', 'worker processes')}, but the server has {room} left. "
            "Use fewer processes or increase max_connections."
        )


def _wait_until_ready(gateway: Gateway, assignment: Assignment, members: list[Member]) -> None:
    deadline = time.monotonic() + _READY_SECONDS + _READY_SECONDS_EACH * len(members)
    while not _are_ready(gateway, assignment, members):
        for member in members:
            member.check()
        if time.monotonic() > deadline:
            raise BenchError(
                f"Timed out waiting for {counted(len(members), 'worker process', 'worker processes')} to start. "
                "The machine may be too busy."
            )
        time.sleep(0.05)


def _are_ready(gateway: Gateway, assignment: Assignment, members: list[Member]) -> bool:
    """Return whether all workers are connected. A listener polls when it connects, so no later job is missed."""
    process_ids = [member.process_id for member in members]
    [(workers,)] = gateway.connection.execute(_WORKERS, [process_ids]).fetchall()
    roles = [f"pgbroker {role} %" for role in ("heartbeat", *(["listener"] if assignment.listens else []))]
    [(sessions,)] = gateway.connection.execute(_SESSIONS, [roles]).fetchall()
    return bool(workers == len(members) and sessions >= len(members) * len(roles))


def _stop(members: list[Member]) -> None:
    for member in members:
        member.process.terminate()
    deadline = time.monotonic() + _STOP_SECONDS
    for member in members:
        # Keep reading, so that the worker can't block on a full pipe.
        while member.process.is_alive() and time.monotonic() < deadline:
            empty_pipe(member.pipe)
            member.process.join(0.02)
        member.process.kill()
        member.process.join()
        member.pipe.close()
        member.process.close()


def empty_pipe(pipe: Connection) -> list[Any]:
    """Return everything that a process has sent since the last call."""
    told = []
    try:
        while pipe.poll():
            told.append(pipe.recv())
    except EOFError:
        pass
    return told
