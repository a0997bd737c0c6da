"""Run the maintenance tasks that move jobs forward, until they have nothing left to do."""

from django_pgbroker.domain.text import make_printable
from django_pgbroker.maintenance.deferred import DeferredResolver
from django_pgbroker.maintenance.error_groups import ErrorGrouper
from django_pgbroker.maintenance.expirer import Expirer
from django_pgbroker.maintenance.group_folder import GroupFolder
from django_pgbroker.maintenance.group_sealer import GroupSealer
from django_pgbroker.maintenance.limits import LimitSweeper
from django_pgbroker.maintenance.resumer import Resumer
from django_pgbroker.maintenance.settler import Settler
from django_pgbroker.maintenance.signals import SignalSweeper
from django_pgbroker.operations.schedules.scheduling import make_due_occurrences
from django_pgbroker.store.due_queues import find_due_queues
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.promote import promote_jobs

_DUTIES = (
    Resumer,
    Expirer,
    GroupSealer,
    DeferredResolver,
    SignalSweeper,
    GroupFolder,
    Settler,
    LimitSweeper,
    ErrorGrouper,
)

_BATCH = 1_000


def run_maintenance(gateway: Gateway) -> None:
    duties = [duty() for duty in _DUTIES]
    while True:
        with gateway.transaction():
            results = [duty.tick(gateway, duty.batch_size) for duty in duties]
        for result in results:
            for report in result.reports:
                report()
        if not any(result.moved for result in results):
            return


def promote_due_jobs(gateway: Gateway) -> None:
    """Promote without the retry budget of ``Promoter``, which postpones retries by a random delay."""
    with gateway.transaction():
        for queue in find_due_queues(gateway):
            while promote_jobs(gateway, queue.id, _BATCH).moved == _BATCH:
                pass


def enqueue_due_schedules(alias: str, *, raise_errors: bool) -> None:
    while tick := make_due_occurrences(alias, _BATCH):
        if raise_errors and tick.failed:
            failed = tick.failed[0]
            raise AssertionError(f"Schedule {failed.name!r} could not be enqueued: {make_printable(failed.reason)}")
        if not (tick.made or tick.has_more):
            return
