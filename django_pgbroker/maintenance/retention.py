"""Tasks that delete old history, audit entries and payload files, and the workflow rows of deleted jobs."""

import logging
from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import batched

import psycopg
from django.db import connections
from psycopg.errors import LockNotAvailable

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.dbroles.declaration import MAINTENANCE
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.retention import RetentionPolicy
from django_pgbroker.maintenance.base import MaintenanceTask, TickResult
from django_pgbroker.maintenance.tenant_retention import (
    BETWEEN_PASSES,
    HeldPartitionPruner,
    HistoryQuotaPruner,
    describe_work,
)
from django_pgbroker.plugins import load_drop_hook
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.runtime.payload_files import SharedFolder
from django_pgbroker.runtime.payloads import delete_file
from django_pgbroker.store.database_roles import require_worker_access
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.job_locks import find_existing
from django_pgbroker.store.partitions import OldPartition
from django_pgbroker.store.payloads import find_used_files
from django_pgbroker.store.personal_data.holds import lock_holds
from django_pgbroker.store.retention import (
    JobPartition,
    Pass,
    complete_policy,
    drop_partition,
    find_old_partitions,
    list_job_partitions,
    prune_audit_log,
    prune_default_rows,
    purge_batch,
    refresh_passes,
    reserve_partition,
)
from django_pgbroker.store.statistics import prune_stat_summary, prune_stats
from django_pgbroker.store.tenant_retention import split_by_hold
from django_pgbroker.store.workers import prune_workers
from django_pgbroker.store.workflows.pruning import PruneResult, prune

#: The maximum number of partitions to drop per tick, so that other tasks can run in between.
_PARTITIONS_PER_TICK = 8

#: The statements of ``WorkflowPruner``. Edges come first, because a group is kept while an edge refers to it.
_WORKFLOW_PRUNERS = (
    "prune_edges",
    "prune_job_names",
    "prune_signals",
    "prune_run_groups",
    "prune_schedule_runs",
    "prune_tags",
)

_EARLIEST = datetime.min.replace(tzinfo=UTC)

_FILES_IN_QUERY = 1_000


class HistoryPruner(MaintenanceTask):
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
        policy = complete_policy(get_settings().retention_policy)
        if not policy.has_row_periods:
            return TickResult(0)
        work = describe_work(policy.as_json(), lock_holds(gateway))
        (now,) = gateway.fetch_one("read_clock")
        partitions = list_job_partitions(gateway)
        passes = refresh_passes(gateway, work, partitions)
        for partition in partitions:
            if progress := _find_next_pass(policy, partition, passes.get(partition.name), now):
                changed, progress = purge_batch(gateway, policy, partition, progress, batch)
                gateway.execute("save_retention_pass", {"name": partition.name, "policy": work, **progress._asdict()})
                return TickResult(changed, has_more=True)
        return TickResult(0)


class LogPruner(MaintenanceTask):
    """Delete job logs when their executions are old enough to be dropped."""

    name = "log_pruner"
    interval_seconds = 600
    batch_size = 5000
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        deleted = _prune_logs(gateway, batch)
        return TickResult(deleted, has_more=deleted >= batch)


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
    """Apply all periods and quotas that delete rows. Row locks make this safe while the tasks are running elsewhere."""
    policy = complete_policy(get_settings().retention_policy)
    gateway = open_gateway(alias, "maintenance retention")
    with closing(gateway.connection):
        (now,) = gateway.fetch_one("read_clock")
        for partition in list_job_partitions(gateway):
            progress = _find_next_pass(policy, partition, None, now)
            while progress and progress.after_id is not None:
                with gateway.transaction():
                    lock_holds(gateway)
                    _, progress = purge_batch(gateway, policy, partition, progress, HistoryPruner.batch_size)
        HeldPartitionPruner().run_now(gateway)
        HistoryQuotaPruner().run_now(gateway)
        _prune_schedule_runs_now(gateway, policy.occurrence_days)
        prune_stat_summary(gateway, policy.dashboard_stat_days)
        pruners: tuple[Callable[[Gateway, int], int], ...] = (
            partial(prune_workers, days=policy.worker_days),
            partial(prune_stats, days=policy.minute_stat_days),
            _prune_logs,
            _prune_audit_log,
        )
        for prune in pruners:
            while True:
                with gateway.transaction():
                    if not prune(gateway, MaintenanceTask.batch_size):
                        break


def _prune_schedule_runs_now(gateway: Gateway, days: int | None) -> None:
    after = 0
    while days is not None:
        with gateway.transaction():
            lock_holds(gateway)
            after = prune(gateway, "prune_schedule_runs", after, days, WorkflowPruner.batch_size).reached
        if not after:
            return


def _prune_logs(gateway: Gateway, batch: int) -> int:
    days = get_settings().retention_policy.partition_days
    if days is None:
        return 0
    lock_holds(gateway)
    return gateway.execute("prune_logs", {"days": days, "batch": batch})


def _prune_audit_log(gateway: Gateway, batch: int) -> int:
    days = get_settings().retention_policy.audit_days
    if days is None:
        return 0
    lock_holds(gateway)
    return prune_audit_log(gateway, days, batch)


def _find_next_pass(policy: RetentionPolicy, partition: JobPartition, last: Pass | None, now: datetime) -> Pass | None:
    """Return the pass to continue or start on a partition, or ``None`` if it doesn't need one now."""
    if last and last.after_id is not None:
        return last
    if last and now - last.started_at < BETWEEN_PASSES:
        return None
    for days in policy.list_row_periods(dead=partition.is_dead):
        period = timedelta(days=days)
        has_begun = partition.lower is None or partition.lower < now - period
        is_done = last and not last.has_skipped and partition.upper and partition.upper <= last.started_at - period
        if has_begun and not is_done:
            return Pass(now)
    return None


class PartitionPruner(MaintenanceTask):
    """Drop or detach old history partitions. Dead letters have their own partition, which is never dropped."""

    name = "retention"
    interval_seconds = 600
    batch_size = 5000
    # Dropping a partition blocks acknowledgements, so each one is committed separately.
    in_transaction = False

    def __init__(self) -> None:
        self.calls_service = get_settings().retention_policy.before_drop is not None

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Drop a few old partitions, and delete up to ``batch`` old rows from each default partition.

        Raises:
            psycopg.Error: A partition couldn't be dropped. Raised after pruning the default partitions.
        """
        policy = get_settings().retention_policy
        days = policy.partition_days
        if days is None:
            return TickResult(0)
        old, _ = split_by_hold(gateway, find_old_partitions(gateway, days))
        # With a hook, the task has its own thread, and partitions on which the hook fails must not crowd out the rest.
        limit = len(old) if policy.before_drop else _PARTITIONS_PER_TICK
        dropped, failure = _drop_partitions(gateway, old[:limit], days, policy)
        # Do this last: a default partition that holds the whole history may be too large to scan before the timeout.
        pruned = prune_default_rows(gateway, days, batch) if policy.default_partition_days else 0
        if failure is not None:
            raise failure
        return TickResult(pruned + dropped, has_more=pruned >= batch or len(old) > limit)


def _drop_partitions(
    gateway: Gateway, partitions: list[OldPartition], days: int, policy: RetentionPolicy
) -> tuple[int, psycopg.Error | None]:
    """Return the number of partitions dropped, and the error of one that couldn't be dropped, if any."""
    dropped = 0
    failure: psycopg.Error | None = None
    for partition in partitions:
        try:
            if policy.before_drop:
                is_dropped = _drop_after_hook(gateway, partition, days, policy.before_drop)
            else:
                is_dropped = drop_partition(gateway, partition, days, detach=policy.detach)
            if is_dropped:
                dropped += 1
                _log_dropped(partition, days, detach=policy.detach)
        except LockNotAvailable as error:
            # Let the runner retry after a backoff, because each wait for the lock blocks acknowledgements.
            return dropped, failure or error
        except psycopg.Error as error:
            if gateway.connection.closed:
                raise
            failure = error
    return dropped, failure


def _log_dropped(partition: OldPartition, days: int, *, detach: bool) -> None:
    telemetry.info(
        "retention.dropped",
        f"{'Detached' if detach else 'Dropped'} an expired history partition.",
        partition=partition.name,
        until=partition.upper,
        rows=partition.rows,
        bytes=partition.bytes,
        retention_days=days,
        is_detached=detach,
    )


RETENTION_TASKS: tuple[type[MaintenanceTask], ...] = (
    PartitionPruner,
    HistoryPruner,
    HeldPartitionPruner,
    HistoryQuotaPruner,
    LogPruner,
    AuditPruner,
)


class PayloadFilePruner(MaintenanceTask):
    """Delete the files in ``PAYLOAD_STORAGE`` whose jobs were deleted or rolled back, and report the others.

    This needs no lock: a deleted job never comes back, and deleting a file twice is harmless.
    """

    name = "payload_file_pruner"
    interval_seconds = 3600
    # Each deletion can be a network request.
    batch_size = 50
    in_transaction = False

    def __init__(self) -> None:
        self._unused: list[str] = []
        self.calls_service = get_settings().payload_storage is not None

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Delete the next ``batch`` files. One that fails waits for the next listing."""
        if get_settings().payload_storage is None:
            return TickResult(0)
        self._unused = self._unused or _find_unused_files(gateway)
        count = min(batch, len(self._unused))
        for _ in range(count):
            delete_file(self._unused.pop())
        return TickResult(count, has_more=bool(self._unused))


def _find_unused_files(gateway: Gateway) -> list[str]:
    """An own file stays as long as its job, even after an edit. Another database's job can have the same ID."""
    folder, reported, unused = SharedFolder(gateway), [], []
    for files in batched(folder.list_files(), _FILES_IN_QUERY):
        existing = set(find_existing(gateway, [file.job_id for file in files]))
        used = find_used_files(gateway, existing & {file.job_id for file in files if folder.needs_report(file)})
        # A job that row-level security hides would look deleted.
        require_worker_access(gateway, MAINTENANCE)
        for file in files:
            if file.name in used:
                reported.append(file.name)
            elif not folder.is_own(file) or (file.transaction < folder.horizon and file.job_id not in existing):
                unused.append(file.name)
    folder.report(reported)
    return list(filter(folder.may_delete, unused))


class WorkflowPruner(MaintenanceTask):
    """Delete the edges, names, tags, signals, run groups and occurrences of jobs whose history was deleted.

    Each tick scans the next window of each table, from the oldest row to the newest that can be deleted.
    """

    name = "workflow_pruner"
    interval_seconds = 600

    def __init__(self) -> None:
        self._reached = [0] * len(_WORKFLOW_PRUNERS)
        self._is_done = [False] * len(_WORKFLOW_PRUNERS)

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Check up to ``batch`` rows of each table that this pass hasn't finished."""
        policy = get_settings().retention_policy
        if policy.occurrence_days is None:
            return TickResult(0)
        lock_holds(gateway)
        periods = {"prune_signals": policy.days, "prune_schedule_runs": policy.occurrence_days}
        rows = 0
        for number, statement in enumerate(_WORKFLOW_PRUNERS):
            if not self._is_done[number]:
                # Rows that belong to jobs are only left behind when a partition is dropped.
                days = periods.get(statement, policy.partition_days)
                pruned = prune(gateway, statement, self._reached[number], days, batch) if days else PruneResult(0, 0)
                rows += pruned.rows
                self._reached[number] = pruned.reached
                self._is_done[number] = not pruned.reached
        has_more = not all(self._is_done)
        if not has_more:
            self._is_done = [False] * len(_WORKFLOW_PRUNERS)
        return TickResult(rows, has_more=has_more)


def _drop_after_hook(gateway: Gateway, partition: OldPartition, days: int, path: str) -> bool:
    """Call ``RETENTION["before_drop"]``, and drop the partition if it returns. Return whether it was dropped.

    The partition stays reserved until it is gone. Otherwise a second call could read an empty range and overwrite the
    first call's copy.
    """
    with reserve_partition(gateway, partition, days) as is_reserved:
        return is_reserved and _call_hook(path, gateway.alias, partition) and drop_partition(gateway, partition, days)


def _call_hook(path: str, alias: str, partition: OldPartition) -> bool:
    try:
        load_drop_hook(path)(
            database=alias,
            table=f"pgbroker.{partition.parent}",
            partition=partition.name,
            start=partition.lower or _EARLIEST,
            end=partition.upper or _EARLIEST,
        )
    except Exception as error:
        # Raising would keep `pgbroker_reaper --once` from running the tasks after this one.
        telemetry.emit(
            logging.ERROR,
            "retention.hook_failed",
            f"The before_drop hook raised {type(error).__name__}. The partition is kept and will be retried.",
            exc_info=error,
            partition=partition.name,
        )
        return False
    finally:
        # An open cursor would block the drop, and an idle connection may be dead by the next call.
        for connection in connections.all(initialized_only=True):
            if not connection.in_atomic_block:
                connection.close()
    return True
