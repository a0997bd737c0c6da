"""Run a worker with its checks, its maintenance tasks and its schedules."""

import threading
from collections.abc import Sequence
from contextlib import AbstractContextManager

from django_pgbroker.maintenance.base import MaintenanceTask
from django_pgbroker.maintenance.catching_up import CatchUp, adapt_to_burst
from django_pgbroker.maintenance.election import Election
from django_pgbroker.maintenance.registry import ALL_TASKS
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.statistics import take_final_samples
from django_pgbroker.service.checks import check_database
from django_pgbroker.service.report import checking_schedules
from django_pgbroker.worker.worker import Worker


class WorkerService:
    """A worker, and a loop for the maintenance ``tasks`` that stops when the worker does."""

    def __init__(self, worker: Worker, tasks: Sequence[type[MaintenanceTask]] = ALL_TASKS) -> None:
        self.worker = worker
        self._exited = threading.Event()
        self.runner: MaintenanceRunner | None = None
        if tasks:
            tasks = adapt_to_burst(tasks) if worker.options.is_burst else tasks
            alias, name = worker.options.database, worker.options.name
            self.runner = MaintenanceRunner(alias, tasks, self._exited, label=name, election=Election(worker, tasks))
            worker.health.maintenance_failure = self.runner.describe_failure
            if worker.options.until_empty:
                worker.leftovers.maintenance = CatchUp(worker, self.runner, tasks)

    def run(self, checking: AbstractContextManager[None] | None = None) -> int:
        """Return the worker's exit status. ``checking`` replaces the default report on the project's setup."""
        worker, runner, alias = self.worker, self.runner, self.worker.options.database
        check_database(alias)
        with checking or checking_schedules(alias):
            try:
                status = worker.run(on_ready=runner.start if runner else None, on_exit=self._exited.set)
            finally:
                self._exited.set()
                if runner:
                    runner.join(1.0 if worker.left_running else 10.0)
            if runner and not status:
                take_final_samples(alias, worker.options.name)
        return status
