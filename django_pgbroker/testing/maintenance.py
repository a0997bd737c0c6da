"""Run the maintenance tasks that move jobs forward in a test, until they have nothing left to do."""

from django_pgbroker.domain.text import make_printable
from django_pgbroker.maintenance.error_groups import ErrorAggregator
from django_pgbroker.maintenance.limits import LimitSweeper
from django_pgbroker.maintenance.queues import QueueResumer
from django_pgbroker.maintenance.waiting_jobs import Expirer
from django_pgbroker.maintenance.workflows import (
    DeadlineStarter,
    DeferredDependencyResolver,
    DependencyUpdater,
    GroupAggregator,
    GroupSealer,
    SignalSweeper,
)
from django_pgbroker.operations.schedules.scheduler import create_due_occurrences
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.waiting_jobs import find_due_queues, promote_jobs

_TASKS = (
    QueueResumer,
    Expirer,
    GroupSealer,
    DeferredDependencyResolver,
    SignalSweeper,
    GroupAggregator,
    DependencyUpdater,
    DeadlineStarter,
    LimitSweeper,
    ErrorAggregator,
)

_BATCH = 1_000


def run_maintenance(gateway: Gateway) -> None:
    tasks = [task() for task in _TASKS]
    while True:
        with gateway.transaction():
            results = [task.tick(gateway, task.batch_size) for task in tasks]
        for result in results:
            for report in result.reports:
                report()
        if not any(result.moved for result in results):
            return


def promote_due_jobs(gateway: Gateway) -> None:
    """Make due jobs pending, without the retry budget of ``Promoter``, which postpones retries by a random delay."""
    with gateway.transaction():
        for queue in find_due_queues(gateway):
            while promote_jobs(gateway, queue.id, _BATCH).moved == _BATCH:
                pass


def enqueue_due_schedules(alias: str, *, raise_errors: bool) -> None:
    while tick := create_due_occurrences(alias, _BATCH):
        if raise_errors and tick.failed:
            failed = tick.failed[0]
            raise AssertionError(f"Schedule {failed.name!r} could not be enqueued: {make_printable(failed.reason)}")
        if not (tick.made or tick.has_more):
            return
