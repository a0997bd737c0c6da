"""The base class for ``pgbroker_reaper`` and ``pgbroker_scheduler``."""

import threading
from argparse import ArgumentParser
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any

import psycopg
from django.core.management.base import CommandError
from django.db import Error
from django.utils.text import camel_case_to_spaces

from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.maintenance.base import MaintenanceTask
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.management.base import PrintableCommand
from django_pgbroker.management.startup.health import (
    HealthAddress,
    add_health_arguments,
    read_health_address,
    serving_health,
)
from django_pgbroker.metrics.exporter import Exporter
from django_pgbroker.runtime.stopping import Stopping
from django_pgbroker.service.checks import check_database


class MaintenanceCommand(PrintableCommand):
    """Runs maintenance tasks until it is stopped, or once with ``--once``."""

    #: Shown in ``pg_stat_activity``.
    label: str
    tasks: Sequence[type[MaintenanceTask]]
    #: The least privileged database role that can run the tasks.
    role = "worker"

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--database", help="Use this database alias. Defaults to PGBROKER['DATABASE'].")
        parser.add_argument(
            "--once", action="store_true", help="Run each maintenance task until it has no work left, then exit."
        )
        add_health_arguments(parser)

    def handle(self, *, database: str | None, once: bool, **options: Any) -> None:
        address = read_health_address(1, **options)
        if address and once:
            raise CommandError("--health-port cannot be combined with --once. Remove one of them.")
        if not database and get_settings().has_several_databases:
            raise CommandError(
                f"Pass --database, and run one {self.label} for each of: {', '.join(get_settings().databases)}."
            )
        alias = database or current_database()
        check_database(alias, self.role)
        stopping = Stopping()
        with stopping.on_signals(), self.checking(alias, once=once):
            if once:
                self._run_once(alias, stopping.drain)
            else:
                self._run_until_stopped(alias, stopping.drain, address)

    def checking(self, alias: str, *, once: bool) -> AbstractContextManager[None]:
        """Return the command's own startup checks, which last while the tasks run."""
        return nullcontext()

    def _run_once(self, alias: str, stopping: threading.Event) -> None:
        try:
            reports = MaintenanceRunner(alias, self.tasks, stopping, label=self.label).run_once()
        except (psycopg.Error, Error) as error:
            raise CommandError(f"A maintenance task failed (earlier tasks completed): {error}".strip()) from error
        for report in (each for each, task in zip(reports, self.tasks, strict=True) if task.is_printed):
            done = "skipped, running in another process" if report.moved is None else f"{report.moved} processed"
            self.stdout.write(f"{report.name}: {done}")

    def _run_until_stopped(self, alias: str, stopping: threading.Event, address: HealthAddress | None) -> None:
        names = ", ".join(camel_case_to_spaces(task.__name__) for task in self.tasks if task.is_printed)
        self.stdout.write(
            f"pgbroker {self.label} is running on database {alias!r}: {names}. Stop it with Ctrl-C or SIGTERM."
        )
        self.stdout.flush()
        runner = MaintenanceRunner(alias, self.tasks, stopping, label=self.label)
        with serving_health(address, runner, Exporter(alias, elects=True, runner=runner), self.stdout):
            runner.run_in_foreground()
        self.stdout.write(f"pgbroker {self.label} stopped.")
