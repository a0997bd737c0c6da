"""Run a worker together with the maintenance tasks."""

import threading

from django_pgbroker.maintenance.registry import ALL_TASKS
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.statistics import take_final_samples
from django_pgbroker.maintenance.tables import Reindexer, SkippedReindexer
from django_pgbroker.worker.worker import Worker

#: An index rebuild opens this many connections.
REINDEX_CONNECTIONS = 2


class MaintainedWorker:
    """A worker, and a maintenance loop that stops when the worker does."""

    def __init__(self, worker: Worker, *, with_maintenance: bool = True, can_reindex: bool = True) -> None:
        self._worker = worker
        self._exited = threading.Event()
        self.runner: MaintenanceRunner | None = None
        if with_maintenance:
            options = worker.options
            self.runner = MaintenanceRunner(
                options.database,
                [SkippedReindexer if task is Reindexer and not can_reindex else task for task in ALL_TASKS],
                self._exited,
                label=options.name,
                has_one_connection=options.max_connections is not None,
            )
            worker.health.maintenance_failure = self.runner.describe_failure

    def run(self) -> int:
        """Return the worker's exit status."""
        worker, runner = self._worker, self.runner
        if runner:
            runner.start()
        try:
            status = worker.run()
        finally:
            self._exited.set()
            if runner:
                runner.join(1.0 if worker.left_running else 10.0)
        if runner and not status:
            take_final_samples(worker.options.database, worker.options.name)
        return status
