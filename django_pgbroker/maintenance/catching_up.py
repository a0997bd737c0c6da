"""Run maintenance for a worker that exits by itself, and so can't wait for each task's interval or for a lease."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import datetime

from django_pgbroker.domain.alerts.rules import AlertKind
from django_pgbroker.maintenance.alerts import Alerter
from django_pgbroker.maintenance.base import MaintenanceTask, TickResult
from django_pgbroker.maintenance.registry import FOLLOW_UP_TASKS, SCHEDULER_TASKS
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.scheduler import Scheduler
from django_pgbroker.operations.alerts.channels import get_alert_settings
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.schedules.occurrences import has_overdue_schedules
from django_pgbroker.worker.options import BURST_INTERVAL_SECONDS
from django_pgbroker.worker.worker import Worker

#: One task can make work for another. The limit is for a database where other workers keep making more.
_MAX_ROUNDS = 5


class _BurstScheduler(Scheduler):
    """Enqueues once a minute, like the runs from cron that this one keeps from starting.

    Otherwise a job that outlasts its schedule's short interval would keep the worker running forever. A schedule that
    was locked or failed causes an extra tick, because the next minute is too late for the default grace.
    """

    #: When this minute's first tick found due schedules.
    _cutoff: datetime | None = None
    _has_overdue = False

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        self._has_overdue = False
        result = super().tick(gateway, batch)
        return replace(result, may_be_locked_out=not result.has_more) if self._has_overdue else result

    def _is_due(self, gateway: Gateway) -> bool:
        if not super()._is_due(gateway):
            return False
        if self._cutoff and _minute_of(self._cutoff) == _minute_of(self._last_database_time):
            self._has_overdue, has_unlocked = has_overdue_schedules(gateway, self._cutoff)
            return has_unlocked
        self._cutoff = self._last_database_time
        return True


def _minute_of(time: datetime | None) -> float | None:
    return time.timestamp() // BURST_INTERVAL_SECONDS if time else None


class _BurstAlerter(Alerter):
    def choose_kinds(self) -> Collection[AlertKind]:
        """Most runs end before the grace period does."""
        return super().choose_kinds() if self.grace.was_outage(seconds_ago=0) else get_alert_settings().kinds


def adapt_to_burst(tasks: Sequence[type[MaintenanceTask]]) -> list[type[MaintenanceTask]]:
    """With other tasks, the worker also never takes the lease of one that keeps running."""
    adapted: dict[type[MaintenanceTask], type[MaintenanceTask]] = {Scheduler: _BurstScheduler, Alerter: _BurstAlerter}
    return [adapted.get(task, task) for task in tasks]


class CatchUp:
    """``--until-empty`` first makes jobs due. ``--burst`` may be the only process, so it runs every task."""

    def __init__(self, worker: Worker, runner: MaintenanceRunner, tasks: Sequence[type[MaintenanceTask]]) -> None:
        self._worker = worker
        self._runner = runner
        self._attempts = self._rows = self._rounds = 0
        runner.request(tasks if worker.options.is_burst else SCHEDULER_TASKS, self._wake_worker)

    @property
    def is_busy(self) -> bool:
        return self._runner.has_requests

    def follow_up(self, attempts: int) -> bool:
        rows = sum(each.rows for each in self._runner.totals.values())
        if attempts != self._attempts:
            self._rounds = 0
        elif not self._worker.options.is_burst or rows == self._rows or self._rounds >= _MAX_ROUNDS:
            return False
        self._attempts, self._rows, self._rounds = attempts, rows, self._rounds + 1
        self._runner.request(FOLLOW_UP_TASKS, self._wake_worker)
        return True

    def _wake_worker(self) -> None:
        if not self.is_busy:
            self._worker.poll_now()
