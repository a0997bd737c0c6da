"""Run a worker for each database in background threads, and replace it when it exits."""

import math
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context
from dataclasses import replace

from django.core.management.base import CommandError
from django.db import connections

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.service.assembly import WorkerService
from django_pgbroker.service.checks import load_lazy_modules
from django_pgbroker.service.report import checking_schedules, report_job_types
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.worker.connection_budget import make_budget, shrink_pools
from django_pgbroker.worker.options import ALL_QUEUES, QueueShare, WorkerOptions
from django_pgbroker.worker.worker import Worker

#: How long jobs that can be repeated can take to finish. The server can't replace the process meanwhile.
DRAIN_SECONDS = 2.0

#: How long to wait for the worker to drain and release the remaining jobs, after those that can't be repeated.
STOP_SECONDS = 8.0

_CHECK_SECONDS = 0.1

#: The worker uses this share of the server's connection limit. The rest is for requests and commands.
_CONNECTION_SHARE = 0.4


class InProcessWorkers:
    """The workers of one web process."""

    label = "in-process worker"

    def __init__(self) -> None:
        self._stopped = threading.Event()
        self._stop_by = math.inf
        self._workers: dict[str, Worker] = {}
        self._threads: list[threading.Thread] = []

    def run(self) -> None:
        """Block until ``stop()`` is called, even if an operator stops the workers. No other process may take over."""
        load_lazy_modules()
        for alias in get_settings().databases:
            thread = threading.Thread(
                target=Context().run, args=(self._supervise, alias), name="pgbroker-worker", daemon=True
            )
            thread.start()
            self._threads.append(thread)
        self._stopped.wait()
        self._join()

    def stop(self, is_aborted: Callable[[], bool] = bool) -> bool:
        """Drain the workers. Return whether handlers are still running although their jobs were released.

        Jobs that can't be repeated are waited for until ``is_aborted``.
        """
        self._stop_by = min(self._stop_by, time.monotonic() + STOP_SECONDS)
        self._stopped.set()
        for worker in list(self._workers.values()):
            worker.stopping.request_drain()
        self._join(is_aborted)
        return any(worker.left_running for worker in self._workers.values())

    def _join(self, is_aborted: Callable[[], bool] = bool) -> None:
        for thread in self._threads:
            while thread.is_alive() and time.monotonic() < self._stop_by:
                thread.join(_CHECK_SECONDS)
                for worker in [each for each in list(self._workers.values()) if each.awaits_jobs]:
                    self._stop_by = time.monotonic() + STOP_SECONDS
                    if is_aborted():
                        worker.stopping.request_abort()

    def _supervise(self, alias: str) -> None:
        backoff = BackoffTimer(first_seconds=1.0)
        logged: type | None = None
        while not self._stopped.is_set():
            try:
                with all_tenants():
                    if self._run_worker(alias).is_stopped_by_operator:
                        return
                logged = None
            except Exception as error:  # For example, the migrations are not applied yet.
                if type(error) is not logged:
                    logged = type(error)
                    telemetry.error(
                        "worker.start_failed",
                        f"The {self.label} can't run, and will keep trying. {error}",
                        exc_info=None if isinstance(error, PgbrokerError | CommandError) else error,
                    )
            finally:
                connections.close_all()
            self._stopped.wait(backoff.next_seconds())

    def _run_worker(self, alias: str) -> Worker:
        # Unlike pgbroker_worker, don't end the process if a handler outlives its lease: it also serves requests.
        worker = Worker(self.choose_options(alias), on_expiry=lambda: worker.stopping.request_abort())  # noqa: PLW0108
        self._workers[alias] = worker
        if not self._stopped.is_set():
            WorkerService(worker).run(self.reporting(worker))
        return worker

    def choose_options(self, alias: str) -> WorkerOptions:
        return _choose_options(alias)

    @contextmanager
    def reporting(self, worker: Worker) -> Iterator[None]:
        options = worker.options
        budget = make_budget(options, with_maintenance=True, query_limits=False)
        _write(f"pgbroker worker {options.name}: {options.describe_capacity()} in this web process. {budget}.")
        report_job_types(options, _write, is_verbose=False)
        with checking_schedules(options.database, _write):
            yield


def _choose_options(alias: str) -> WorkerOptions:
    """Serve every queue, with a share of the connections that the server allows."""
    settings = get_settings()
    settings = replace(settings, drain_seconds=min(settings.drain_seconds, DRAIN_SECONDS))
    options = WorkerOptions(
        (QueueShare(ALL_QUEUES),), child_processes=1, database=alias, settings=settings, is_in_process=True
    )
    if connections[alias].vendor != "postgresql":
        return options  # check_database() reports it.
    if pool := getattr(connections[alias], "pool", None):  # Requests need it too.
        threads = min(max(pool.max_size // 4, 1), options.concurrency)
        settings = replace(settings, async_database_threads=min(settings.async_database_threads, threads))
        options = replace(options, concurrency=threads, settings=settings)
    budget = make_budget(options, with_maintenance=True)
    share = min((int(limit.allowed * _CONNECTION_SHARE) for limit in budget.limits), default=budget.needed)
    return shrink_pools(options, share, with_maintenance=True)


def _write(line: str) -> None:
    with suppress(OSError):
        sys.stderr.write(f"{line}\n")
