"""Delete old history: by dropping partitions where possible, and otherwise row by row."""

import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime, timedelta
from typing import LiteralString, NamedTuple

from django_pgbroker.domain.dbroles.declaration import MAINTENANCE
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.retention import DETACHED_NAME, RetentionPolicy
from django_pgbroker.domain.schema_locks import PARTITION_LOCK
from django_pgbroker.registry import registry
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.database_roles import require_worker_access
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.maintenance import try_task_lock
from django_pgbroker.store.partitions import OldPartition, in_utc, list_partitions
from django_pgbroker.store.personal_data.holds import lock_holds
from django_pgbroker.store.statistics import SUMMARY_PARAMS
from django_pgbroker.store.tenant_retention import split_by_hold
from django_pgbroker.store.workflows.pruning import KEPT_OCCURRENCES

#: A waiting DETACH blocks every acknowledgement, so this is the longest delay that it can cause.
_LOCK_TIMEOUT: LiteralString = "set local lock_timeout = '200ms'"

#: Default partitions should be empty, so counting their rows stops here.
DEFAULT_ROWS_BOUND = 100_001


class DefaultRows(NamedTuple):
    """The number of rows in the default partition of ``parent``, up to ``DEFAULT_ROWS_BOUND``."""

    parent: str
    rows: int
    old: int


class RecordCount(NamedTuple):
    """The number of records of one kind, and the time of the oldest."""

    rows: int = 0
    oldest: datetime | None = None


_RECORD_KINDS = (
    "jobs", "dead_letters", "results", "executions", "errors", "audit_entries",
    "schedule_runs", "workers", "minute_stats", "dashboard_stats",
)  # fmt: skip


def complete_policy(policy: RetentionPolicy) -> RetentionPolicy:
    """Add what the job types declare to the policy from the settings: ``keep="none"`` and aliases."""
    without_history = [each.name for each in registry.all() if each.keep == "none"]
    return policy.without_history_of(without_history).with_aliases(registry.names_of)


def count_history(
    gateway: CallerGateway, policy: RetentionPolicy, dropped: list[str], trimmed: list[str], quotas: str | None
) -> tuple[dict[str, RecordCount], dict[str, RecordCount]]:
    """Return the counts now, and after applying the policy. Reads the whole history.

    Args:
        dropped: The partitions to drop.
        trimmed: The partitions that only keep the rows of held tenants.
        quotas: ``Settings.history_quotas_json``.
    """
    params = {
        "policy": policy.as_json() if policy.has_row_periods else None,
        "dropped": array_of_texts(dropped),
        "trimmed": array_of_texts(trimmed),
        "quotas": quotas,
        "default_days": policy.default_partition_days,
        "audit_days": policy.audit_days,
    }
    other_params = {
        "run_days": policy.occurrence_days,
        "kept": KEPT_OCCURRENCES,
        "worker_days": policy.worker_days,
        "minute_days": policy.minute_stat_days,
        "dashboard_days": policy.dashboard_stat_days,
        **SUMMARY_PARAMS,
    }
    before = dict.fromkeys(_RECORD_KINDS, RecordCount())
    after = before.copy()
    with gateway.all_or_nothing():
        gateway.run_sql("select set_config('statement_timeout', '0', true)")
        counts = [*gateway.fetch("count_history", params), *gateway.fetch("count_other_records", other_params)]
    for kind, rows, oldest, rows_left, oldest_left in counts:
        before[kind], after[kind] = RecordCount(rows, in_utc(oldest)), RecordCount(rows_left, in_utc(oldest_left))
    return before, after


def find_detached_partitions(gateway: Gateway | CallerGateway) -> dict[str, int]:
    """Return the size in bytes of each table that retention has detached."""
    return dict(gateway.fetch("find_detached_partitions", {"pattern": DETACHED_NAME}))


def find_old_partitions(gateway: Gateway | CallerGateway, days: int) -> list[OldPartition]:
    """Return the history partitions that ended at least ``days`` days ago, oldest first.

    The partition for dead letters isn't time-based, so it is never included.
    """
    return [
        OldPartition(parent, name, in_utc(lower), in_utc(upper), rows, size)
        for parent, name, lower, upper, rows, size in gateway.fetch("find_old_partitions", {"days": days})
    ]


def count_default_rows(gateway: Gateway | CallerGateway, days: int | None) -> list[DefaultRows]:
    """Count the rows in each default partition, and those older than ``days``. With ``None``, no row is old."""
    params = {"days": days, "bound": DEFAULT_ROWS_BOUND}
    return [DefaultRows(*row) for row in gateway.fetch("count_default_rows", params)]


def prune_default_rows(gateway: Gateway, days: int, batch: int) -> int:
    """Delete up to ``batch`` rows that are older than ``days`` from each default partition.

    Return the larger of the two counts. If it equals ``batch``, there may be more.
    """
    params = {"days": days, "batch": batch}
    with gateway.transaction():
        lock_holds(gateway)
        return max(gateway.execute(name, params) for name in ("prune_default_archive", "prune_default_executions"))


def is_still_old(gateway: Gateway, partition: OldPartition, days: int) -> bool:
    return partition[:2] in {each[:2] for each in find_old_partitions(gateway, days)}


@contextmanager
def reserve_partition(gateway: Gateway, partition: OldPartition, days: int) -> Iterator[bool]:
    """Yield whether the partition still exists and no other process has reserved it. The block can take any time.

    The transaction has an advisory lock, which works through a pooler, but no table lock or snapshot. Its application
    name exempts it from ``FrozenSessionTerminator``.
    """
    # A hook from which row-level security hides the rows would save an empty copy.
    require_worker_access(gateway, MAINTENANCE)
    with gateway.transaction():
        is_reserved = try_task_lock(gateway, "before_drop") and is_still_old(gateway, partition, days)
        gateway.connection.execute("set local application_name = 'pgbroker before_drop'")
        gateway.connection.execute("set local idle_in_transaction_session_timeout = 0")
        yield is_reserved


def drop_partition(gateway: Gateway, partition: OldPartition, days: int, *, detach: bool = False) -> bool:
    """Detach and drop an old partition in one transaction. Return ``False`` if it is gone or under a legal hold.

    This blocks acknowledgements for at most 200 ms, plus a few milliseconds for the work itself.

    Args:
        days: The retention period, which is checked again under the lock.
        detach: Keep the table under a new name instead of dropping it.

    Raises:
        psycopg.errors.LockNotAvailable: The history is being read or vacuumed. Retry later.
        psycopg.Error: For example, a view depends on the partition or a privilege is missing.
    """
    with gateway.transaction():
        gateway.connection.execute(_LOCK_TIMEOUT)
        gateway.connection.execute("select pg_advisory_xact_lock(%s)", [PARTITION_LOCK])
        # No hold can be placed while this transaction has the lock.
        if not is_still_old(gateway, partition, days) or not split_by_hold(gateway, [partition])[0]:
            return False
        # The policies can change after a process has started. They could hide the holds, but wouldn't stop the drop.
        require_worker_access(gateway, MAINTENANCE)
        gateway.execute("detach_partition" if detach else "drop_partition", {"name": partition.name})
    return True


class JobPartition(NamedTuple):
    name: str
    lower: datetime | None = None
    upper: datetime | None = None
    is_dead: bool = False


class Pass(NamedTuple):
    """One read of a partition in ID order. ``after_id`` is ``None`` when it is complete."""

    started_at: datetime
    after_id: int | None = 0
    #: Whether a job was past its period, but locked or still needed.
    has_skipped: bool = False


def list_job_partitions(gateway: Gateway) -> list[JobPartition]:
    """Return the archive's partitions, except the default one, whose rows maintenance moves to new partitions."""
    by_time = [
        JobPartition(each.name, each.lower, each.upper)
        for each in list_partitions(gateway)
        if each.parent == "archived_job_finished" and not each.is_default
    ]
    return [JobPartition("archived_job_dead", is_dead=True), *by_time]


def refresh_passes(gateway: Gateway, work: str, partitions: list[JobPartition]) -> dict[str, Pass]:
    """Return the latest pass for ``work`` over each partition, and delete outdated passes."""
    params = {"names": array_of_texts(each.name for each in partitions), "policy": work}
    return {name: Pass(*row) for name, *row in gateway.fetch("refresh_retention_passes", params)}


def resume_task_pass(gateway: Gateway, name: str, work: str, start: Sequence[int], pause: timedelta) -> Sequence[int]:
    """Return the position at which a task continues, which is ``start`` for a new pass and empty if none is due."""
    params = {"name": name, "work": work, "start": json.dumps(start), "seconds": pause.total_seconds()}
    return next((progress for (progress,) in gateway.fetch("resume_task_pass", params)), ())


def save_task_pass(gateway: Gateway, name: str, position: Sequence[int]) -> None:
    gateway.execute("save_task_pass", {"name": name, "progress": json.dumps(position)})


def purge_batch(
    gateway: Gateway, policy: RetentionPolicy, partition: JobPartition, progress: Pass, batch: int
) -> tuple[int, Pass]:
    """Apply the policy to the next ``batch`` jobs. Return the number of jobs changed, and the new progress.

    Call ``lock_holds()`` first.
    """
    params = {"policy": policy.as_json(), "after": progress.after_id, "batch": batch, **partition._asdict()}
    after_id, has_skipped, *ids = gateway.fetch_one("lock_jobs_to_purge", params)
    if changed := len(set().union(*ids)):
        jobs, results, errors = map(array_of_integers, ids)
        gateway.execute("purge_jobs", {"ids": jobs, "results_of": results, "errors_of": errors})
    return changed, Pass(progress.started_at, after_id, progress.has_skipped or has_skipped)


def prune_audit_log(gateway: Gateway, days: int, batch: int) -> int:
    """Delete up to ``batch`` audit entries and as many circuit breaker changes. Call ``lock_holds()`` first.

    Raises:
        ConfigurationError: The role isn't allowed to delete entries of this age.
    """
    params = {"days": days, "batch": batch}
    (entries,) = gateway.fetch_one("prune_audit_log", params)
    if entries is None:
        raise ConfigurationError(
            "The audit log is append-only for this database role, so 'audit_days' was not applied. To allow it, run "  # noqa: S608
            f"`UPDATE pgbroker.installation SET audit_min_days = {days};` as the owner of the tables."
        )
    return int(entries) + gateway.execute("prune_breaker_changes", params)
