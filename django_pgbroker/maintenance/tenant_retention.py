"""Tasks that delete the history of some tenants row by row: above a quota, and next to a legal hold."""

from abc import abstractmethod
from collections.abc import Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.formatting import counted
from django_pgbroker.maintenance.base import MaintenanceTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.partitions import OldPartition
from django_pgbroker.store.personal_data.holds import Hold, lock_holds
from django_pgbroker.store.retention import find_old_partitions, resume_task_pass, save_task_pass
from django_pgbroker.store.tenant_retention import (
    QuotaScan,
    delete_over_quota,
    delete_unheld_rows,
    find_next_quota,
    split_by_hold,
)

BETWEEN_PASSES = timedelta(days=1)

#: How far a pass has got. It is empty when the pass is complete.
type Position = Sequence[int]


def describe_work(text: str, holds: Sequence[Hold]) -> str:
    """Return a key for a pass. It includes the holds, so that releasing one starts a new pass."""
    return " ".join([text, *(str(hold.tenant_id) for hold in holds)])


class DailyPass(MaintenanceTask):
    """A scan in batches that runs once a day, and whenever its work changes. Any process can continue it."""

    interval_seconds = 600
    batch_size = 2000
    is_routine = True
    start: Position

    @abstractmethod
    def find_work(self, gateway: Gateway) -> str | None:
        """Return a text that changes with the work, or ``None`` if there is none. It is called before each step."""

    @abstractmethod
    def step(self, gateway: Gateway, position: Position, batch: int) -> tuple[TickResult, Position]:
        """Process one batch, and return the next position."""

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        holds = lock_holds(gateway)
        work = self.find_work(gateway)
        if work is None:
            return TickResult(0)
        position = resume_task_pass(gateway, self.name, describe_work(work, holds), self.start, BETWEEN_PASSES)
        if not position:
            return TickResult(0)
        result, position = self.step(gateway, position, batch)
        save_task_pass(gateway, self.name, position)
        return replace(result, has_more=bool(position))

    def run_now(self, gateway: Gateway) -> None:
        """Run a whole pass without storing its progress."""
        position = self.start
        while position:
            with gateway.transaction():
                lock_holds(gateway)
                if self.find_work(gateway) is None:
                    return
                result, position = self.step(gateway, position, self.batch_size)
            for report in result.reports:
                report()


class HeldPartitionPruner(DailyPass):
    """Delete other tenants' rows from the old partitions that a legal hold keeps."""

    name = "held_partition_pruner"
    #: The index of the partition, and the last job ID read.
    start = (0, 0)

    def __init__(self) -> None:
        self._partitions: list[OldPartition] = []

    def find_work(self, gateway: Gateway) -> str | None:
        days = get_settings().retention_policy.default_partition_days
        self._partitions = split_by_hold(gateway, find_old_partitions(gateway, days))[1] if days else []
        return " ".join(each.name for each in self._partitions) or None

    def step(self, gateway: Gateway, position: Position, batch: int) -> tuple[TickResult, Position]:
        index, after = position
        if index >= len(self._partitions):
            return TickResult(0), ()
        deleted, last_id = delete_unheld_rows(gateway, self._partitions[index], after, batch)
        return TickResult(deleted), (index + 1, 0) if last_id is None else (index, last_id)


class HistoryQuotaPruner(DailyPass):
    """Delete the oldest finished jobs of tenants that exceed ``max_history_jobs`` or ``max_history_bytes``."""

    name = "history_quotas"
    start = QuotaScan(0)

    def __init__(self) -> None:
        self._quotas = get_settings().history_quotas_json
        # Without quotas, a tick runs no statement.
        self.in_transaction = self._quotas is not None

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        return super().tick(gateway, batch) if self._quotas else TickResult(0)

    def find_work(self, gateway: Gateway) -> str | None:
        return self._quotas

    def step(self, gateway: Gateway, position: Position, batch: int) -> tuple[TickResult, Position]:
        scan = QuotaScan(*position)
        quota = find_next_quota(gateway, self._quotas, scan.tenant_id)
        if quota is None:
            return TickResult(0), ()
        if quota.tenant_id != scan.tenant_id:
            scan = QuotaScan(quota.tenant_id)
        deleted, scan = delete_over_quota(gateway, quota, scan, batch)
        report = partial(
            telemetry.info,
            "retention.over_quota",
            f"Deleted {counted(deleted, 'finished job')} above a tenant's history quota.",
            tenant=quota.tenant,
            jobs=deleted,
            max_history_jobs=quota.max_jobs,
            max_history_bytes=quota.max_bytes,
        )
        return TickResult(deleted, reports=(report,) if deleted else ()), scan
