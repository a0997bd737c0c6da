"""Delete old history: whole partitions, and old rows in the default partitions."""

from datetime import UTC, datetime
from typing import LiteralString, NamedTuple

from django_pgbroker.domain.retention import DETACHED_NAME, RetentionPolicy
from django_pgbroker.domain.schema_locks import PARTITION_LOCK
from django_pgbroker.store.arrays import array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway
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


class Tally(NamedTuple):
    """The number of records of one kind, and the time of the oldest."""

    rows: int = 0
    oldest: datetime | None = None


def count_history(
    gateway: CallerGateway, policy: RetentionPolicy, dropped: list[str]
) -> tuple[dict[str, Tally], dict[str, Tally]]:
    """Return the counts now, and after applying the policy and dropping the partitions. Reads the whole history."""
    params = {
        "policy": policy.as_json() if policy.has_row_periods else None,
        "dropped": array_of_texts(dropped),
        "default_days": policy.default_partition_days,
        "audit_days": policy.audit_days,
    }
    before = dict.fromkeys(("jobs", "dead_letters", "results", "executions", "errors", "audit_entries"), Tally())
    after = before.copy()
    with gateway.all_or_nothing():
        gateway.run_sql("select set_config('statement_timeout', '0', true), set_config('jit', 'off', true)")
        for kind, rows, oldest, rows_left, oldest_left in gateway.fetch("count_history", params):
            before[kind], after[kind] = Tally(rows, _in_utc(oldest)), Tally(rows_left, _in_utc(oldest_left))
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


def _in_utc(instant: datetime | None) -> datetime | None:
    return instant and instant.astimezone(UTC)
