"""Apply the periods in ``PGBROKER["RETENTION"]`` that need row deletes.

The history has no index on ``finished_at``, because every acknowledge would pay for it. Instead, a partition is read in
ID order once a day, and only on the days when some of its jobs can reach the end of a period.
"""

from contextlib import closing
from datetime import datetime, timedelta

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.retention import RetentionPolicy
from django_pgbroker.maintenance.duty import MaintenanceTask, TickResult
from django_pgbroker.runtime.connections import open_gateway
from django_pgbroker.store import retention_rules as store
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.personal_data.holds import lock_holds
from django_pgbroker.store.retention_rules import JobPartition, Pass

_BETWEEN_PASSES = timedelta(days=1)


class RetentionRules(MaintenanceTask):
    """Apply the periods in ``PGBROKER["RETENTION"]`` that need row deletes.

    The history has no index on ``finished_at``, because every acknowledgement would pay for it. Instead, a partition is
    read in ID order once a day, and only on the days when some of its jobs can reach the end of a period. Progress is
    stored with each batch, so any process can continue a pass.
    """

    name = "retention_rules"
    interval_seconds = 600
    batch_size = 2000
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Read the next ``batch`` jobs of one partition."""
        policy = get_settings().retention_policy
        if not policy.has_row_periods or lock_holds(gateway):
            return TickResult(0)
        (now,) = gateway.fetch_one("read_clock")
        partitions = store.list_job_partitions(gateway)
        passes = store.refresh_passes(gateway, policy, partitions)
        for partition in partitions:
            if progress := _find_next_pass(policy, partition, passes.get(partition.name), now):
                changed, progress = store.purge_batch(gateway, policy, partition, progress, batch)
                store.save_pass(gateway, policy, partition, progress)
                return TickResult(changed, has_more=True)
        return TickResult(0)


class AuditPruner(MaintenanceTask):
    name = "audit_pruner"
    interval_seconds = 3600

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Delete up to ``batch`` entries that are older than ``audit_days``."""
        try:
            deleted = _prune_audit_log(gateway, batch)
        except ConfigurationError as error:
            # A task that keeps failing would make every worker report itself as unhealthy.
            telemetry.warning("retention.audit_refused", str(error))
            return TickResult(0)
        return TickResult(deleted, has_more=deleted > 0)


def apply_rules_now(alias: str) -> None:
    """Prune the history and the audit log now. Row locks make this safe while the tasks are running elsewhere."""
    policy = get_settings().retention_policy
    gateway = open_gateway(alias, "maintenance retention")
    with closing(gateway.connection):
        (now,) = gateway.fetch_one("read_clock")
        for partition in store.list_job_partitions(gateway):
            progress = _find_next_pass(policy, partition, None, now)
            while progress and progress.after_id is not None:
                with gateway.transaction():
                    if lock_holds(gateway):
                        return
                    _, progress = store.purge_batch(gateway, policy, partition, progress, RetentionRules.batch_size)
        while True:
            with gateway.transaction():
                if not _prune_audit_log(gateway, AuditPruner.batch_size):
                    return


def _prune_audit_log(gateway: Gateway, batch: int) -> int:
    days = get_settings().retention_policy.audit_days
    return 0 if days is None or lock_holds(gateway) else store.prune_audit_log(gateway, days, batch)


def _find_next_pass(policy: RetentionPolicy, partition: JobPartition, last: Pass | None, now: datetime) -> Pass | None:
    if last and last.after_id is not None:
        return last
    if last and now - last.started_at < _BETWEEN_PASSES:
        return None
    for days in policy.list_row_periods(dead=partition.is_dead):
        period = timedelta(days=days)
        has_begun = partition.lower is None or partition.lower < now - period
        is_done = last and not last.has_skipped and partition.upper and partition.upper <= last.started_at - period
        if has_begun and not is_done:
            return Pass(now)
    return None
