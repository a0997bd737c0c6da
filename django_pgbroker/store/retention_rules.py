"""Delete history row by row, for the periods that partition drops can't enforce. Callers must lock the legal holds."""

from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.retention import RetentionPolicy
from django_pgbroker.registry import registry
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.partitions import list_partitions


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
    """The default partition is left out, because maintenance moves its rows to new partitions."""
    by_time = [
        JobPartition(each.name, each.lower, each.upper)
        for each in list_partitions(gateway)
        if each.parent == "archived_job_finished" and not each.is_default
    ]
    return [JobPartition("archived_job_dead", is_dead=True), *by_time]


def refresh_passes(gateway: Gateway, policy: RetentionPolicy, partitions: list[JobPartition]) -> dict[str, Pass]:
    """Return this policy's latest pass over each partition, and delete all other passes."""
    params = {"names": array_of_texts(each.name for each in partitions), "policy": _write(policy)}
    return {name: Pass(*row) for name, *row in gateway.fetch("refresh_retention_passes", params)}


def save_pass(gateway: Gateway, policy: RetentionPolicy, partition: JobPartition, progress: Pass) -> None:
    gateway.execute("save_retention_pass", {"name": partition.name, "policy": _write(policy), **progress._asdict()})


def purge_batch(
    gateway: Gateway, policy: RetentionPolicy, partition: JobPartition, progress: Pass, batch: int
) -> tuple[int, Pass]:
    """Apply the policy to the next ``batch`` jobs. Return the number of jobs changed, and the new progress.

    Call ``lock_holds()`` first.
    """
    params = {"policy": _write(policy), "after": progress.after_id, "batch": batch, **partition._asdict()}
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


def _write(policy: RetentionPolicy) -> str:
    return policy.with_aliases(registry.names_of).as_json()
