"""What retention would let go at this moment. Read by ``pgbroker_retention`` and by the doctor."""

from dataclasses import dataclass, field
from datetime import datetime

from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.domain.retention import RetentionPolicy
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.database_roles import require_worker_access
from django_pgbroker.store.personal_data.holds import find_holds
from django_pgbroker.store.retention import Tally, count_default_rows, count_history, find_old_partitions


@dataclass(frozen=True, slots=True)
class DuePartition:
    """A partition whose whole history is past the limit; ``rows`` is an estimate, ``bytes`` counts its indexes too."""

    parent: str
    name: str
    lower: datetime | None
    upper: datetime | None
    rows: int
    bytes: int


@dataclass(frozen=True, slots=True)
class RetentionPlan:
    """What would go: whole partitions, and old rows that landed in a default partition (counted up to 100,001)."""

    days: int | None
    partitions: tuple[DuePartition, ...] = ()
    default_rows: int = 0
    held_tenants: tuple[str, ...] = ()
    policy: RetentionPolicy = field(default_factory=RetentionPolicy)

    @property
    def is_empty(self) -> bool:
        """Whether nothing is past the limit."""
        return not self.partitions and not self.default_rows


def plan_retention(using: str | None = None, days: int | None = None) -> RetentionPlan:
    """What is past the limit in a database, oldest first. Changes nothing.

    Args:
        using: alias of the database; by default ``PGBROKER["DATABASE"]``.
        days: the limit; ``PGBROKER["RETENTION_DAYS"]`` unless given.

    Raises:
        ConfigurationError: there is no such alias, or it is not PostgreSQL.
        django.db.DatabaseError: the database is away, or the broker's migrations have not run there.
    """
    settings = get_settings()
    policy = settings.retention_policy if days is None else settings.retention_policy.with_days(days)
    gateway = open_caller_gateway(using or current_database())
    if holds := find_holds(gateway):
        return RetentionPlan(policy.days, held_tenants=tuple(hold.tenant for hold in holds), policy=policy)
    if policy.partition_days is None:
        return RetentionPlan(policy.days, policy=policy)
    return RetentionPlan(
        policy.days,
        tuple(DuePartition(*partition) for partition in find_old_partitions(gateway, policy.partition_days)),
        sum(each.old for each in count_default_rows(gateway, policy.default_partition_days)),
        policy=policy,
    )


type Records = dict[str, Tally]


def preview_records(using: str, plan: RetentionPlan) -> tuple[Records, Records]:
    """Count each kind of record now, and as the plan would leave it."""
    policy = RetentionPolicy() if plan.held_tenants else plan.policy
    return count_history(open_caller_gateway(using), policy, [each.name for each in plan.partitions])


def count_records(using: str) -> Records:
    return preview_records(using, RetentionPlan(None))[0]


def require_retention_access(using: str) -> None:
    """Raise ``ConfigurationError`` for a login that can't run maintenance, or from which legal holds are hidden."""
    require_worker_access(open_caller_gateway(using))
