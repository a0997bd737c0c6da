"""``manage.py pgbroker_worker``: run jobs and maintenance tasks."""

import logging
import os
import sys
from argparse import SUPPRESS, ArgumentParser
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from functools import partial
from io import TextIOWrapper
from typing import Any, NamedTuple, NoReturn

import psycopg
from django.core.management.base import CommandError
from django.db import Error, connections

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.formatting import counted
from django_pgbroker.maintenance.registry import ALL_TASKS
from django_pgbroker.maintenance.tables import Reindexer, SkippedReindexer
from django_pgbroker.management.base import PrintableCommand
from django_pgbroker.management.startup.health import (
    HealthAddress,
    add_health_arguments,
    read_health_address,
    serving_health,
)
from django_pgbroker.management.startup.processes import divide_queues, find_newest_waiting, own_command_line, set_title
from django_pgbroker.management.startup.reloading import DRAIN_SECONDS, ReloadingSupervisor
from django_pgbroker.metrics.exporter import Exporter
from django_pgbroker.runtime.db.connections import describe_error
from django_pgbroker.runtime.db.listener import POLLING_ADVICE
from django_pgbroker.runtime.db.notifier import flush_notifications
from django_pgbroker.runtime.db.poolers import Pooler
from django_pgbroker.runtime.stopping import exit_after, exit_on_early_sigterm, ignore_signals
from django_pgbroker.runtime.tracing import exit_delay, flush_spans
from django_pgbroker.service.assembly import WorkerService
from django_pgbroker.service.checks import check_connections, check_database, load_lazy_modules
from django_pgbroker.service.report import checking_setup, report_job_types
from django_pgbroker.worker.connection_budget import fit_connections
from django_pgbroker.worker.handlers.job_log import job_log
from django_pgbroker.worker.leases import LEASES_NOT_KEPT
from django_pgbroker.worker.options import WorkerOptions, count_children, parse_patterns
from django_pgbroker.worker.platforms import refuse_green_threads, refuse_windows
from django_pgbroker.worker.supervisor import MAX_PROCESSES, STOPPED_BY_OPERATOR, Supervisor, follow_control_pipe
from django_pgbroker.worker.worker import Worker

#: How long flushing logs may take. An abandoned handler may hold a logging lock.
_FLUSH_SECONDS = 5.0

#: An index rebuild opens this many connections.
_REINDEX_CONNECTIONS = 2


class ProcessPosition(NamedTuple):
    """This worker's number, the number of workers under its supervisor, and its control pipe's descriptor."""

    number: int
    processes: int
    control_pipe: int

    @classmethod
    def parse(cls, text: str) -> "ProcessPosition":
        """Parse a value such as ``2/3:7``, or raise ``ValueError``."""
        number, processes, control_pipe = map(int, text.replace("/", ":").split(":"))
        return cls(number, processes, control_pipe)


class Command(PrintableCommand):
    """Runs one worker or a supervisor of several. Any number can run, on any number of hosts."""

    help = (
        "Run jobs from one or more queues. On SIGTERM or Ctrl-C, the worker finishes its running jobs and exits. A "
        "second signal interrupts them immediately. Use -v 2 to log each job and its INFO messages. "
        "Example: manage.py pgbroker_worker --queues default,critical:5 --concurrency 20"
    )
    _argv: Sequence[str] | None = None
    _health: HealthAddress | None = None
    _is_verbose = False

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--queues",
            help="Serve these queues, as a comma-separated list of name[:weight]. '*' means all other queues, "
            "including those created later. Defaults to all queues.",
        )
        parser.add_argument(
            "--strict",
            action="store_true",
            help="Serve the queues in the order listed. A queue is served only when all earlier queues are empty.",
        )
        parser.add_argument(
            "--types",
            help="Run only these job types, as names or patterns such as 'mail.*,shop.charge'. Defaults to all types.",
        )
        parser.add_argument("--exclude-types", help="Don't run these job types (names or patterns).")
        parser.add_argument(
            "--concurrency",
            type=int,
            default=10,
            help="Run up to this many handlers at once in threads. Defaults to 10.",
        )
        parser.add_argument(
            "--async-concurrency",
            type=int,
            default=100,
            help="Run up to this many async handlers at once. Defaults to 100.",
        )
        parser.add_argument(
            "--child-processes",
            type=int,
            help="Use this many child processes for handlers with executor='process'. Defaults to the number of CPUs "
            "that the worker may use.",
        )
        parser.add_argument(
            "--max-connections",
            type=int,
            metavar="N",
            help="Open at most N database connections per worker process, including those of its handlers. Fewer jobs "
            "run at once if necessary.",
        )
        parser.add_argument(
            "--processes",
            type=int,
            help=f"Supervise this many worker processes (1 to {MAX_PROCESSES}), each with its own --concurrency. "
            "A process that exits is restarted unless an operator drained or stopped it.",
        )
        parser.add_argument(
            "--until-empty",
            action="store_true",
            help="Exit when this worker's queues have no pending, scheduled or running jobs of the types it handles. "
            "It doesn't wait for a retry that is more than 30 seconds away.",
        )
        parser.add_argument(
            "--burst",
            action="store_true",
            help="Run the schedules, jobs and maintenance tasks that are due, then exit. Use this from cron.",
        )
        parser.add_argument(
            "--no-maintenance",
            action="store_true",
            help="Don't run maintenance tasks. You must then run pgbroker_reaper and pgbroker_scheduler.",
        )
        parser.add_argument("--max-jobs", type=int, metavar="N", help="Exit after running N jobs.")
        parser.add_argument(
            "--max-memory",
            type=int,
            metavar="MB",
            help="Drain and exit when the process uses more than this many MiB of memory.",
        )
        add_health_arguments(parser, " With --processes, process k uses PORT + k - 1.")
        parser.add_argument(
            "--database", help="Serve only this database alias. Defaults to the databases of the queues."
        )
        parser.add_argument(
            "--reload", action="store_true", help="Restart the worker when your code changes. For development only."
        )
        parser.add_argument("--process", type=ProcessPosition.parse, help=SUPPRESS)
        parser.add_argument("--probe", action="store_true", help=SUPPRESS)

    def run_from_argv(self, argv: list[str]) -> None:
        self._argv = argv
        if isinstance(sys.stdout, TextIOWrapper):
            sys.stdout.reconfigure(line_buffering=True)  # For the handlers that print in this process.
        super().run_from_argv(argv)

    def before_exit(self) -> None:
        ignore_signals()  # A late signal must not change the exit status.
        super().before_exit()

    def handle(
        self,
        *,
        processes: int | None,
        process: ProcessPosition | None,
        no_maintenance: bool,
        probe: bool,
        **options: Any,
    ) -> None:
        exit_on_early_sigterm()  # For a script that uses call_command().
        try:
            refuse_windows()
            refuse_green_threads()
            with_metrics = options["health_port"] is not None
            workers = [
                fit_connections(each, with_maintenance=not no_maintenance, with_metrics=with_metrics)
                for each in _read_options(**options)
            ]
            if probe:
                return
            self._health = read_health_address(process.number if process else 1, **options)
            self._is_verbose = options["verbosity"] >= 2
            if process:
                # Processes are assigned to the databases round-robin.
                workers = [workers[(process.number - 1) % len(workers)]]
            for each in workers:
                check_database(each.database)
            if process:
                # A supervisor reports for its workers, except with --reload, where only the worker has the new code.
                status = self._run_worker(
                    workers[0], process, with_maintenance=not no_maintenance, reports=options["reload"]
                )
            elif options["reload"]:
                status = self._run_reloading(workers, processes, with_maintenance=not no_maintenance)
            elif processes is None and len(workers) == 1:
                self._print_startup(workers[0], None, with_maintenance=not no_maintenance)
                status = self._run_worker(workers[0], None, with_maintenance=not no_maintenance)
            else:
                status = self._run_supervisor(
                    workers, 1 if processes is None else processes, with_maintenance=not no_maintenance
                )
        except PgbrokerError as error:
            raise CommandError(str(error)) from error
        except (psycopg.Error, Error) as error:
            raise CommandError(f"Cannot use the database: {describe_error(error)}") from error
        if status:
            sys.exit(status)

    def _print_startup(self, options: WorkerOptions, processes: int | None, *, with_maintenance: bool) -> None:
        """Check the connection budget and print the startup line."""
        budget = check_connections(options, processes or 1, with_maintenance=with_maintenance)
        label = "worker" if processes is None else "supervisor"
        size = options.describe_capacity()
        if processes is not None:
            size = f"{counted(processes, 'process', 'processes')}, each with {size}"
        where = f" in database {options.database!r}" if options.settings.has_several_databases else ""
        self.stdout.write(
            f"pgbroker {label} {options.name}: {size} on {options.describe_queues()}{where}. {budget}. Stop it with "
            "Ctrl-C or SIGTERM."
        )
        # A declared pooler is no news, and scripts may read this output.
        if budget.pooler is not Pooler.NONE and not options.settings.is_pooled(options.database):
            listens_here = options.settings.listening_alias(options.database) == options.database
            only_polls = budget.pooler is Pooler.TRANSACTION and options.settings.listen and listens_here
            self.stdout.write(budget.pooler.description + (f" {POLLING_ADVICE}" if only_polls else ""))
        self.stdout.flush()
        if warning := budget.warning():
            self.stderr.write(self.style.WARNING(f"pgbroker {label} {options.name}: {warning}"))

    def _reporting(
        self, workers: Sequence[WorkerOptions], disconnect: Callable[[], None], *, with_maintenance: bool
    ) -> AbstractContextManager[None]:
        report_job_types(workers[0], self.stdout.write, is_verbose=self._is_verbose)
        self.stdout.flush()
        return checking_setup(workers, disconnect, self.stdout.write, with_maintenance=with_maintenance)

    def _run_supervisor(self, workers: Sequence[WorkerOptions], processes: int, *, with_maintenance: bool) -> int:
        if not 1 <= processes <= MAX_PROCESSES:
            raise CommandError(f"--processes must be between 1 and {MAX_PROCESSES}, got {processes}.")
        command, total, until_empty = own_command_line(self._argv), processes * len(workers), workers[0].until_empty
        if self._health:
            self._health.require(total)
        for options in workers:
            self._print_startup(options, processes, with_maintenance=with_maintenance)
        set_title(f"pgbroker supervisor: {counted(total, 'worker')}")
        supervisor = Supervisor(
            total,
            lambda number, control_pipe: [*command, "--process", f"{number}/{total}:{control_pipe}"],
            until_empty=until_empty,
            is_burst=workers[0].is_burst,
            has_new_jobs=partial(_has_new_jobs, workers, set()),
        )
        with self._reporting(workers, _close_connections, with_maintenance=with_maintenance):
            _close_connections()
            status = supervisor.run()
        self.stdout.write(f"pgbroker supervisor {workers[0].name} stopped.")
        return status

    def _run_reloading(self, workers: Sequence[WorkerOptions], processes: int | None, *, with_maintenance: bool) -> int:
        if processes is not None:
            raise CommandError("--reload cannot be combined with --processes.")
        supervisor = ReloadingSupervisor(
            own_command_line(self._argv),
            until_empty=workers[0].until_empty,
            processes=len(workers),
            has_new_jobs=partial(_has_new_jobs, workers, set()),
        )
        for options in workers:
            self._print_startup(options, None, with_maintenance=with_maintenance)
        _close_connections()
        status = supervisor.run()
        self.stdout.write(f"pgbroker worker {workers[0].name} stopped.")
        return status

    def _run_worker(
        self, options: WorkerOptions, position: ProcessPosition | None, *, with_maintenance: bool, reports: bool = True
    ) -> int:
        label = f"pgbroker worker {position.number}/{position.processes}" if position else "pgbroker worker"
        capacity = options.capacity
        queues = ",".join(share.name for share in options.queues)

        def update_title(running: int, is_draining: bool) -> None:
            draining = "draining, " if is_draining else ""
            set_title(f"{label}: {queues}: {draining}{running} of {capacity} running")

        load_lazy_modules()
        worker = Worker(options, on_heartbeat=update_title, on_expiry=lambda: os._exit(LEASES_NOT_KEPT))
        can_reindex = options.max_connections is None or options.spare_connections >= _REINDEX_CONNECTIONS
        tasks = [SkippedReindexer if task is Reindexer and not can_reindex else task for task in ALL_TASKS]
        service = WorkerService(worker, tasks if with_maintenance else ())
        if position:
            follow_control_pipe(position.control_pipe, worker.stopping)
        exporter = Exporter(options.database, elects=True, claims=worker.claim_stats, runner=service.runner)
        # A supervised worker ignores a second signal: one Ctrl-C can arrive as a signal and as a control command.
        with (
            serving_health(self._health, worker.health, exporter, self.stdout),
            worker.stopping.on_signals(escalates=position is None),
            job_log.enabled() if self._is_verbose else nullcontext(),
        ):
            report = partial(self._reporting, [options], connections.close_all, with_maintenance=with_maintenance)
            status = service.run(report() if reports else nullcontext())
            self.stdout.write(f"pgbroker worker {options.name} stopped.")
            if position and worker.is_stopped_by_operator:
                status = STOPPED_BY_OPERATOR
            if worker.left_running:  # Inside the block, so that a late signal can't change the exit status.
                self._exit_immediately(status)
        return status

    def _exit_immediately(self, status: int) -> NoReturn:
        """Exit without joining threads. Abandoned handlers may occupy threads that Python would wait for."""
        flush_notifications()
        exit_after(_FLUSH_SECONDS + exit_delay(), status)
        flush_spans()
        self.stdout.flush()
        self.stderr.flush()
        logging.shutdown()
        os._exit(status)


def _has_new_jobs(workers: Sequence[WorkerOptions], seen: set[int]) -> bool:
    """One database's worker can forward a job after the other's has exited."""
    if len(workers) == 1:
        return False
    new = find_newest_waiting(workers) - seen
    _close_connections()
    seen |= new
    return bool(new)


def _close_connections() -> None:
    """Close all connections and connection pools, which a supervisor doesn't need."""
    for connection in connections.all(initialized_only=True):
        connection.close()
        if connection.vendor == "postgresql":
            connection.close_pool()  # type: ignore[attr-defined]


def _read_options(
    *,
    queues: str | None,
    strict: bool,
    types: str | None,
    exclude_types: str | None,
    concurrency: int,
    async_concurrency: int,
    child_processes: int | None,
    until_empty: bool,
    database: str | None,
    max_jobs: int | None,
    max_memory: int | None,
    max_connections: int | None,
    reload: bool,
    burst: bool = False,
    skip_checks: bool = True,
    **_options: Any,
) -> list[WorkerOptions]:
    """Return the options for each database to serve."""
    if burst and until_empty:
        raise CommandError("--until-empty waits for future jobs, and --burst doesn't. Remove one of them.")
    if burst and reload:
        raise CommandError("--reload waits for changes to the code, and --burst doesn't. Remove one of them.")
    settings = get_settings()
    if reload:
        settings = replace(settings, drain_seconds=min(settings.drain_seconds, DRAIN_SECONDS))
    return [
        WorkerOptions(
            shares,
            concurrency,
            async_concurrency,
            child_processes=count_children() if child_processes is None else child_processes,
            database=alias,
            until_empty=until_empty or burst,
            is_burst=burst,
            types=() if types is None else parse_patterns(types),
            exclude_types=() if exclude_types is None else parse_patterns(exclude_types),
            is_strict=strict,
            max_jobs=max_jobs,
            max_memory_mb=max_memory,
            settings=settings,
            max_connections=max_connections,
            has_run_checks=not skip_checks,
        )
        for alias, shares in divide_queues(queues, database).items()
    ]
