"""The entry point of a benchmark's worker process. It is imported before ``django.setup()``, so it uses no models."""

import logging
import os
import threading
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from importlib import import_module
from multiprocessing import connection, parent_process
from typing import Any

import django
from django.db import connections

from django_pgbroker.domain.failures.backoff import Constant
from django_pgbroker.domain.limits.rules import Concurrency, RateLimit
from django_pgbroker.maintenance.tables import Reindexer
from django_pgbroker.registry import JobType, registry
from django_pgbroker.worker.cycle import CycleReport
from django_pgbroker.worker.health import HealthServer
from django_pgbroker.worker.options import QueueShare, WorkerOptions
from django_pgbroker.worker.session import Session
from django_pgbroker.worker.worker import Worker
from example_project.bench.handlers import (
    do_nothing,
    do_nothing_async,
    make_clock_handler,
    make_failing_handler,
    make_orm_handler,
    make_probe_handler,
    make_steady_handler,
    work_briefly,
)
from example_project.bench.scratch import HELD_TYPE, JOB_TYPE, QUEUE, settings_for_bench

#: Importing this module registers the job type, both here and in child processes.
PROCESS_JOB = "example_project.bench.process_job"

#: The built-in middleware that the ``middleware`` benchmark enables.
BUILT_IN_MIDDLEWARE = [
    "django_pgbroker.middleware.LoggingMiddleware",
    "django_pgbroker.middleware.LocaleMiddleware",
]

_PER_RECIPIENT = Concurrency(2, key="{recipient}")

#: By handler, the options of the measured job type.
_OPTIONS: dict[str, dict[str, Any]] = {"atomic": {"is_atomic": True}, "keyed": {"concurrency": _PER_RECIPIENT}}

#: By handler, the options of a second job type in the same queue.
_HELD_OPTIONS: dict[str, dict[str, Any]] = {
    "tripped": {},
    "unused-limits": {"concurrency": _PER_RECIPIENT, "rate_limit": RateLimit(100)},
    "tenant": {},
    "full-key": {"concurrency": _PER_RECIPIENT},
    "parked": {"concurrency": _PER_RECIPIENT},
}

STEADY_KEYS = 200

#: By shape, the options of the job type under a steady load of the given rate. Rate limits allow twice that load.
STEADY_OPTIONS: dict[str, Callable[[int], dict[str, Any]]] = {
    "plain": lambda _: {},
    "keyed": lambda _: {"concurrency": Concurrency(5, key="{recipient}")},
    "one-key": lambda _: {"concurrency": Concurrency(100)},
    "fair": lambda _: {},
    "sequence": lambda _: {"sequence_key": "{recipient}"},
    "rate": lambda rate: {"rate_limit": RateLimit(2 * rate)},
    "unique": lambda _: {"unique": True},
    "retries": lambda _: {"max_attempts": 100, "retry_policy": Constant(0.01)},
}


@dataclass(frozen=True)
class WorkerConfig:
    """The configuration of a benchmark's worker process.

    Args:
        database: The database name to use for ``alias``.
        handler: One of ``drain.HANDLERS`` or ``isolation.BACKLOGS``, or ``clock``, which reports its start time.
        listens: Whether the worker listens for notifications, or only polls.
        runs_maintenance: Whether it also runs the maintenance tasks.
        reports_claims: Whether it reports how many seconds each claim took on the server.
        role: If set, it runs with this database role and with ``TENANCY`` on.
        metrics_port: If set, it serves ``/metrics`` on this loopback port.
        rate: If set, ``handler`` is one of ``STEADY_OPTIONS``, for this many jobs per second.
    """

    alias: str
    database: str
    handler: str = "noop"
    concurrency: int = 10
    listens: bool = True
    runs_maintenance: bool = False
    reports_claims: bool = False
    role: str | None = None
    metrics_port: int | None = None
    rate: int | None = None


def run_worker(config: WorkerConfig, pipe: connection.Connection) -> None:
    """Run a worker until it receives SIGTERM or the parent process exits. ``pipe`` leads to the parent."""
    threading.Thread(target=_die_with_parent, daemon=True).start()
    django.setup()
    connections[config.alias].settings_dict["NAME"] = config.database
    if config.role:
        connections[config.alias].settings_dict["OPTIONS"]["assume_role"] = config.role
    _register(config, pipe)
    if config.handler == "retries":
        logging.disable(logging.WARNING)  # Each planned failure would print a line.
    middleware = BUILT_IN_MIDDLEWARE if config.handler == "middleware" else []
    with settings_for_bench(LISTEN=config.listens, MIDDLEWARE=middleware, TENANCY=bool(config.role)):
        options = WorkerOptions((QueueShare(QUEUE),), config.concurrency, database=config.alias)
        worker = ReportingWorker(options, pipe.send) if config.reports_claims else Worker(options)
        with worker.stopping.on_signals():
            _run(worker, config)


class ReportingWorker(Worker):
    """A worker that passes the server's duration of each successful claim to a callback, in seconds."""

    def __init__(self, options: WorkerOptions, report_claim: Callable[[float], None]) -> None:
        super().__init__(options)
        self._report_claim = report_claim

    def _after_cycle(self, session: Session, report: CycleReport, recorded: Sequence[Any]) -> None:
        for found in report.found:
            if found.claims:
                self._report_claim(max(claim.claim_seconds for claim in found.claims))
        super()._after_cycle(session, report, recorded)


def _run(worker: Worker, config: WorkerConfig) -> None:
    """Run the worker as ``pgbroker_worker`` does."""
    from django_pgbroker.maintenance.registry import ALL_TASKS  # noqa: PLC0415
    from django_pgbroker.service.assembly import WorkerService  # noqa: PLC0415

    # Results must not depend on the hour, and a benchmark's failures must not alert anyone.
    tasks = [task for task in ALL_TASKS if task is not Reindexer and task.name != "alerter"]
    service = WorkerService(worker, tasks if config.runs_maintenance else ())
    if config.metrics_port:
        from django_pgbroker.metrics.exporter import Exporter  # noqa: PLC0415

        exporter = Exporter(config.alias, elects=True, claims=worker.claim_stats, runner=service.runner)
        HealthServer(worker.health, "127.0.0.1", config.metrics_port, {"/metrics": exporter.metrics}).start()
    service.run(nullcontext())


def _register(config: WorkerConfig, pipe: connection.Connection) -> None:
    for job_type in registry.all():
        if job_type.limits:
            # The baselines run without any limit, including the project's own.
            registry.forget(job_type.name)
    if config.handler == "process":
        import_module(PROCESS_JOB)
        return
    handler = _make_handler(config, pipe)
    if config.handler in _HELD_OPTIONS:
        registry.register(JobType(name=HELD_TYPE, handler=work_briefly, queue=QUEUE, **_HELD_OPTIONS[config.handler]))
    options = STEADY_OPTIONS[config.handler](config.rate) if config.rate else _OPTIONS.get(config.handler, {})
    registry.register(JobType(name=JOB_TYPE, handler=handler, queue=QUEUE, **{"retry_policy": Constant(0), **options}))


def _make_handler(config: WorkerConfig, pipe: connection.Connection) -> Callable[..., Any]:
    if config.rate:
        return make_steady_handler(pipe, fails=config.handler == "retries")
    match config.handler:
        case "clock":
            return make_clock_handler(pipe)
        case "tenant" | "full-key" | "parked":
            return make_probe_handler(pipe)
        case "failing":
            return make_failing_handler()
        case "orm" | "atomic":
            return make_orm_handler(config.alias)
        case "async":
            return do_nothing_async
    return do_nothing


def _die_with_parent() -> None:
    parent = parent_process()
    if parent is not None:
        connection.wait([parent.sentinel])
        os._exit(1)
