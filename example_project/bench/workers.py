"""Start, monitor and stop the worker processes of a benchmark."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from multiprocessing import get_context
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from typing import Any

from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.states import Outcome
from django_pgbroker.store.gateway import Gateway
from example_project.bench.interrupts import deferring_interrupts, no_interrupts
from example_project.bench.report import BenchError
from example_project.bench.worker_process import WorkerConfig, run_worker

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

_FREE_CONNECTIONS = """
select current_setting('max_connections')::int - (select count(*) from pg_stat_activity)::int
    - current_setting('superuser_reserved_connections')::int
"""


@dataclass(frozen=True)
class WorkerProcess:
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
def start_workers(gateway: Gateway, config: WorkerConfig, processes: int = 1) -> Iterator[list[WorkerProcess]]:
    """Start worker processes and wait until they are connected. Stop them afterwards, and kill any that don't exit.

    Raises:
        BenchError: The server has too few free connections, or a process doesn't start.
    """
    _require_connections(gateway, config, processes)
    workers: list[WorkerProcess] = []
    try:
        for _ in range(processes):
            with deferring_interrupts():
                workers.append(_start(config))
        _wait_until_ready(gateway, config, workers)
        yield workers
    finally:
        with no_interrupts():
            _stop(workers)


def wait_until_completed(
    gateway: Gateway,
    jobs: int,
    workers: list[WorkerProcess],
    log: Callable[[int], None] = lambda _: None,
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
    done, progressed_at, logged_at = 0, time.monotonic(), time.monotonic()
    while (now_done := count_completed(gateway, failures)) < jobs:
        now = time.monotonic()
        if now_done > done:
            done, progressed_at = now_done, now
        if now - progressed_at > _STALL_SECONDS:
            raise BenchError(f"No job has completed for a minute, with {jobs - done:,} of {jobs:,} remaining.")
        for worker in workers:
            worker.check()
        if now - logged_at > _PROGRESS_SECONDS:
            logged_at = now
            log(done)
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


def _start(config: WorkerConfig) -> WorkerProcess:
    context = get_context("spawn")
    reader, writer = context.Pipe(duplex=False)
    process = context.Process(target=run_worker, args=(config, writer), daemon=True)
    process.start()
    writer.close()
    return WorkerProcess(process, reader)


def _require_connections(gateway: Gateway, config: WorkerConfig, processes: int) -> None:
    """Check that the server has connections for the workers, maintenance and ORM handlers."""
    per_process = 2 + config.runs_maintenance
    per_process += config.concurrency if config.handler in ("orm", "atomic") else 0
    [(available,)] = gateway.connection.execute(_FREE_CONNECTIONS, prepare=False).fetchall()
    if processes * per_process > available:
        raise BenchError(
            f"The benchmark needs {processes * per_process} connections for "
            f"{counted(processes, 'worker process', 'worker processes')}, but the server has {available} left. "
            "Use fewer processes or increase max_connections."
        )


def _wait_until_ready(gateway: Gateway, config: WorkerConfig, workers: list[WorkerProcess]) -> None:
    deadline = time.monotonic() + _READY_SECONDS + _READY_SECONDS_EACH * len(workers)
    while not _are_ready(gateway, config, workers):
        for worker in workers:
            worker.check()
        if time.monotonic() > deadline:
            raise BenchError(
                f"Timed out waiting for {counted(len(workers), 'worker process', 'worker processes')} to start. "
                "The machine may be too busy."
            )
        time.sleep(0.05)


def _are_ready(gateway: Gateway, config: WorkerConfig, workers: list[WorkerProcess]) -> bool:
    """Return whether all workers are connected. A listener polls when it connects, so no later job is missed."""
    process_ids = [worker.process_id for worker in workers]
    [(registered,)] = gateway.connection.execute(_WORKERS, [process_ids]).fetchall()
    roles = [f"pgbroker {role} %" for role in ("worker", "listener" if config.listens else "heartbeat")]
    [(sessions,)] = gateway.connection.execute(_SESSIONS, [roles]).fetchall()
    return bool(registered == len(workers) and sessions >= len(workers) * len(roles))


def _stop(workers: list[WorkerProcess]) -> None:
    for worker in workers:
        worker.process.terminate()
    deadline = time.monotonic() + _STOP_SECONDS
    for worker in workers:
        # Keep reading, so that the worker can't block on a full pipe.
        while worker.process.is_alive() and time.monotonic() < deadline:
            read_pipe(worker.pipe)
            worker.process.join(0.02)
        worker.process.kill()
        worker.process.join()
        worker.pipe.close()
        worker.process.close()


def read_pipe(pipe: Connection) -> list[Any]:
    """Return everything that a process has sent since the last call."""
    received = []
    try:
        while pipe.poll():
            received.append(pipe.recv())
    except EOFError:
        pass
    return received
