"""Delete old history: by dropping partitions where possible, and otherwise row by row."""

from datetime import UTC, datetime
from typing import LiteralString, NamedTuple

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.retention import DETACHED_NAME, RetentionPolicy
from django_pgbroker.domain.schema_locks import PARTITION_LOCK
from django_pgbroker.registry import registry
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.partitions import list_partitions
from django_pgbroker.store.personal_data.holds import lock_holds

#: A waiting DETACH blocks every acknowledgement, so this is the longest delay that it can cause.
_LOCK_TIMEOUT: LiteralString = "set local lock_timeout = '200ms'"

#: Default partitions should be empty, so counting their rows stops here.
DEFAULT_ROWS_BOUND = 100_001


class OldPartition(NamedTuple):
    """A partition that is entirely past the retention period. ``rows`` is the server's estimate."""

    parent: str
    name: str
    lower: datetime | None
    upper: datetime | None
    rows: int
    bytes: int


class DefaultRows(NamedTuple):
    """The number of rows in the default partition of ``parent``, up to ``DEFAULT_ROWS_BOUND``."""

    parent: str
    rows: int
    old: int


class RecordCount(NamedTuple):
    """The number of records of one kind, and the time of the oldest."""

    rows: int = 0
    oldest: datetime | None = None


def count_history(
    gateway: CallerGateway, policy: RetentionPolicy, dropped: list[str]
) -> tuple[dict[str, RecordCount], dict[str, RecordCount]]:
    """Return the counts now, and after applying the policy and dropping the partitions. Reads the whole history."""
    params = {
        "policy": policy.as_json() if policy.has_row_periods else None,
        "dropped": array_of_texts(dropped),
        "default_days": policy.default_partition_days,
        "audit_days": policy.audit_days,
    }
    before = dict.fromkeys(("jobs", "dead_letters", "results", "executions", "errors", "audit_entries"), RecordCount())
    after = before.copy()
    with gateway.all_or_nothing():
        gateway.run_sql("select set_config('statement_timeout', '0', true), set_config('jit', 'off', true)")
        for kind, rows, oldest, rows_left, oldest_left in gateway.fetch("count_history", params):
            before[kind], after[kind] = RecordCount(rows, _in_utc(oldest)), RecordCount(rows_left, _in_utc(oldest_left))
    return before, after


def find_detached_partitions(gateway: Gateway | CallerGateway) -> dict[str, int]:
    """Return the size in bytes of each table that retention has detached."""
    return dict(gateway.fetch("find_detached_partitions", {"pattern": DETACHED_NAME}))


def find_old_partitions(gateway: Gateway | CallerGateway, days: int) -> list[OldPartition]:
    """Return the history partitions that ended at least ``days`` days ago, oldest first.

    The partition for dead letters isn't time-based, so it is never included.
    """
    return [
        OldPartition(parent, name, _in_utc(lower), _in_utc(upper), rows, size)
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


def drop_partition(gateway: Gateway, partition: OldPartition, days: int, *, detach: bool = False) -> bool:
    """Detach and drop an old partition in one transaction. Return ``False`` if another process already has.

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
        if partition[:2] not in {each[:2] for each in find_old_partitions(gateway, days)}:
            return False
        gateway.execute("detach_partition" if detach else "drop_partition", {"name": partition.name})
    return True


def _in_utc(value: datetime | None) -> datetime | None:
    return value and value.astimezone(UTC)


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


def refresh_passes(gateway: Gateway, policy: RetentionPolicy, partitions: list[JobPartition]) -> dict[str, Pass]:
    """Return this policy's latest pass over each partition, and delete all other passes."""
    params = {"names": array_of_texts(each.name for each in partitions), "policy": _policy_as_json(policy)}
    return {name: Pass(*row) for name, *row in gateway.fetch("refresh_retention_passes", params)}


def save_pass(gateway: Gateway, policy: RetentionPolicy, partition: JobPartition, progress: Pass) -> None:
    gateway.execute(
        "save_retention_pass", {"name": partition.name, "policy": _policy_as_json(policy), **progress._asdict()}
    )


def purge_batch(
    gateway: Gateway, policy: RetentionPolicy, partition: JobPartition, progress: Pass, batch: int
) -> tuple[int, Pass]:
    """Apply the policy to the next ``batch`` jobs. Return the number of jobs changed, and the new progress.

    Call ``lock_holds()`` first.
    """
    params = {"policy": _policy_as_json(policy), "after": progress.after_id, "batch": batch, **partition._asdict()}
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


def _policy_as_json(policy: RetentionPolicy) -> str:
    return policy.with_aliases(registry.names_of).as_json()
