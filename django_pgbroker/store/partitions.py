"""Create the time-based partitions of the archive and the executions.

The DDL is in the SQL function ``pgbroker.create_partition``, which workers can call without owning the tables.
"""

from datetime import UTC, datetime
from typing import LiteralString, NamedTuple

from psycopg.errors import LockNotAvailable
from psycopg.pq import TransactionStatus

from django_pgbroker.domain.schema_locks import PARTITION_LOCK
from django_pgbroker.store.gateway import Gateway, Params

#: A waiting ATTACH blocks every acknowledgement, so give up quickly and retry.
_LOCK_TIMEOUT: LiteralString = "set local lock_timeout = '500ms'"
_TRIES = 4

#: Moving this many rows out of a default partition blocks acknowledgements for about two seconds.
MOVE_LIMIT = 100_000


class Partition(NamedTuple):
    """A partition with its bounds in UTC. A bound is ``None`` if it is open or out of Python's range."""

    parent: str
    name: str
    lower: datetime | None
    upper: datetime | None
    is_default: bool


class OldPartition(NamedTuple):
    """A partition that is entirely past retention. ``rows`` is an estimate, and ``bytes`` includes the indexes."""

    parent: str
    name: str
    lower: datetime | None
    upper: datetime | None
    rows: int
    bytes: int


class _Gap(NamedTuple):
    parent: str
    name: str
    lower: str
    upper: str


def list_partitions(gateway: Gateway) -> list[Partition]:
    """Return the partitions of ``archived_job_finished`` and ``execution``: for each, the default, then by age."""
    return [
        Partition(parent, name, in_utc(lower), in_utc(upper), is_default)
        for parent, name, lower, upper, is_default in gateway.fetch("list_partitions")
    ]


def ensure_partitions(gateway: Gateway, period: str, days_ahead: int = 7, move_limit: int = MOVE_LIMIT) -> list[str]:
    """Create the missing partitions from the current period to ``days_ahead`` days from now, and return their names.

    Rows in a default partition move to the new partition in the same transaction. Past periods with such rows get a
    partition too, a few per call. If the period setting has changed, only the uncovered ranges are added. Any number of
    processes can call this.

    Args:
        period: ``day``, ``week`` (from Monday) or ``month``, in UTC.
        move_limit: Skip a period with more rows than this in a default partition, because moving them would block
            acknowledgements for too long. The following periods still get partitions.

    Raises:
        psycopg.errors.LockNotAvailable: A long transaction is reading the history. Retry later. Until then, rows go to
            the default partition.
    """
    created = []
    params = {"period": period, "days_ahead": days_ahead, "move_limit": move_limit}
    for gap in _find_gaps(gateway, params):
        if name := _fill_with_retries(gateway, gap, params):
            created.append(name)
    return created


def explain_missing_rights(gateway: Gateway) -> tuple[str, str] | None:
    """Return the problem and its remedy if the workers' login can't create and drop partitions."""
    found = gateway.fetch("find_logins_without_partition_rights")
    if not found:
        return None
    login, owner = found[0]
    fix = " ".join(
        f"ALTER FUNCTION pgbroker.{each}_partition SECURITY DEFINER;" for each in ("create", "drop", "detach")
    )
    return (
        f"The role {login} can't create or drop history partitions, because it doesn't own the tables. If workers use "
        "it, history grows without limit.",
        f"Run `{fix}` as {owner}, or set up roles with `manage.py pgbroker_dbroles apply`.",
    )


def in_utc(value: datetime | None) -> datetime | None:
    return value and value.astimezone(UTC)


def _find_gaps(gateway: Gateway, params: Params) -> list[_Gap]:
    return [_Gap(*row) for row in gateway.fetch("find_partition_gaps", params)]


def _fill_with_retries(gateway: Gateway, gap: _Gap, params: Params) -> str | None:
    for _ in range(_TRIES - 1):
        try:
            return _fill(gateway, gap, params)
        except LockNotAvailable:
            continue
    return _fill(gateway, gap, params)


def _fill(gateway: Gateway, gap: _Gap, params: Params) -> str | None:
    """Create and attach the partition, and move its rows into it. Return ``None`` if another process did so."""
    is_outermost = gateway.connection.info.transaction_status == TransactionStatus.IDLE
    with gateway.transaction():
        if is_outermost:
            # After waiting for the lock, the next query must see the partitions that others have created.
            gateway.connection.execute("set transaction isolation level read committed")
        gateway.connection.execute("select pg_advisory_xact_lock(%s)", [PARTITION_LOCK])
        gateway.connection.execute(_LOCK_TIMEOUT)
        if gap not in _find_gaps(gateway, params):
            return None
        return str(gateway.fetch_one("create_partition", gap._asdict())[0])
