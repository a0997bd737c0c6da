"""Preview the history that retention would delete now."""

from dataclasses import dataclass, field

from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.domain.retention import RetentionPolicy
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.partitions import OldPartition
from django_pgbroker.store.personal_data.holds import find_holds
from django_pgbroker.store.retention import (
    RecordCount,
    complete_policy,
    count_default_rows,
    count_history,
    find_old_partitions,
)
from django_pgbroker.store.tenant_retention import split_by_hold


@dataclass(frozen=True, slots=True)
class RetentionPlan:
    """The partitions to drop, and the old rows in default partitions (counted up to 100,001)."""

    days: int | None
    partitions: tuple[OldPartition, ...] = ()
    default_rows: int = 0
    held_tenants: tuple[str, ...] = ()
    policy: RetentionPolicy = field(default_factory=RetentionPolicy)
    #: The old partitions that are kept because they have rows of held tenants.
    held_partitions: tuple[str, ...] = ()

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to delete."""
        return not self.partitions and not self.default_rows


def plan_retention(using: str | None = None, days: int | None = None) -> RetentionPlan:
    """Return the history that is past retention, oldest first. ``days`` overrides ``RETENTION_DAYS``."""
    settings = get_settings()
    policy = settings.retention_policy if days is None else settings.retention_policy.with_days(days)
    gateway = open_caller_gateway(using or current_database())
    old = find_old_partitions(gateway, policy.partition_days) if policy.partition_days else []
    free, held = split_by_hold(gateway, old)
    return RetentionPlan(
        policy.days,
        tuple(free),
        sum(each.old for each in count_default_rows(gateway, policy.default_partition_days)),
        tuple(hold.tenant for hold in find_holds(gateway)),
        policy,
        tuple(partition.name for partition in held),
    )


type Records = dict[str, RecordCount]


def preview_records(using: str, plan: RetentionPlan) -> tuple[Records, Records]:
    """Count each kind of record now, and as the plan would leave it."""
    dropped = [each.name for each in plan.partitions]
    trimmed = list(plan.held_partitions) if plan.policy.default_partition_days else []
    quotas = get_settings().history_quotas_json
    return count_history(open_caller_gateway(using), complete_policy(plan.policy), dropped, trimmed, quotas)


def count_records(using: str) -> Records:
    return count_history(open_caller_gateway(using), RetentionPolicy(), [], [], None)[0]
