"""Remove the work that a copy of a database has inherited, in the caller's transaction."""

from datetime import datetime
from itertools import batched

from django_pgbroker.domain.worker_status import LOST_AFTER_HEARTBEATS
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.failures.error_groups import aggregate_error_deltas
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.run_groups import aggregate_groups, require_all_members, seal_run_groups

_BATCH = 1_000


def list_heartbeats(gateway: CallerGateway) -> dict[tuple[str, datetime], float]:
    """Map each worker's name and last heartbeat to the seconds in which it would send another if it were running."""
    rows = gateway.fetch("list_copied_heartbeats", {"lost_after": float(LOST_AFTER_HEARTBEATS)})
    return {(name, heartbeat_at): seconds for name, heartbeat_at, seconds in rows}


def lock_copy(gateway: CallerGateway) -> None:
    """Make starting workers, producers and maintenance tasks wait for this transaction. Reading still works."""
    gateway.execute("lift_copy_timeouts")
    gateway.run_sql(
        "lock table pgbroker.worker, pgbroker.schedule, pgbroker.run_group, pgbroker.job, pgbroker.alert "
        "in exclusive mode"
    )


def cancel_work(gateway: CallerGateway, actor: str, reason: str) -> None:
    """Cancel all unfinished jobs, dead letters and run groups, and leave nothing for maintenance to continue."""
    gateway.execute("prefer_indexes")  # A restored database has no statistics.
    cause = {"actor": actor, "reason": reason}
    after: int | None = 0
    while after is not None:
        [(after,)] = gateway.fetch("cancel_copied_jobs", {"after": after, "batch": _BATCH, **cause})
    for ids in batched(_list_ids(gateway, "list_copied_dead_letters"), _BATCH):
        gateway.execute("discard_jobs", {"ids": array_of_integers(ids), **cause})
    while aggregate_error_deltas(gateway, _BATCH):
        pass
    _finish_groups(gateway, reason)
    gateway.execute("clear_copied_state")  # Last, because finishing a group adds dependency updates.


def _finish_groups(gateway: CallerGateway, reason: str) -> None:
    batches = list(batched(_list_ids(gateway, "list_copied_groups"), _BATCH))
    for ids in batches:
        seal_run_groups(gateway, ids, reason=reason, is_cancel=True)
        require_all_members(gateway, ids)
    for ids in batches:
        remaining = frozenset(ids)
        while remaining:
            remaining = aggregate_groups(gateway, remaining).unfinished


def _list_ids(gateway: CallerGateway, statement: str) -> list[int]:
    return [row_id for (row_id,) in gateway.fetch(statement)]
