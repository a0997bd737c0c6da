"""Delete old workflow data."""

from collections.abc import Callable

from django_pgbroker.conf import get_settings
from django_pgbroker.maintenance.duty import MaintenanceTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.personal_data.holds import lock_holds
from django_pgbroker.store.workflows.workflow_pruning import (
    Pruned,
    prune_edges,
    prune_job_names,
    prune_run_groups,
    prune_schedule_runs,
    prune_signals,
    prune_tags,
)

#: Edges come first, because a group is kept while an edge refers to it.
_PRUNINGS: tuple[Callable[[Gateway, int, int, int], Pruned], ...] = (
    prune_edges,
    prune_job_names,
    prune_signals,
    prune_run_groups,
    prune_schedule_runs,
    prune_tags,
)


class WorkflowPruner(MaintenanceTask):
    """Delete the edges, names, tags, signals, run groups and occurrences of jobs whose history was deleted.

    Each tick scans the next window of each table, from the oldest row to the newest that can be deleted.
    """

    name = "workflow_pruner"
    interval_seconds = 600

    def __init__(self) -> None:
        self._reached = [0] * len(_PRUNINGS)
        self._is_done = [False] * len(_PRUNINGS)

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Check up to ``batch`` rows of each table that this pass hasn't finished."""
        policy = get_settings().retention_policy
        if policy.days is None or policy.partition_days is None or lock_holds(gateway):
            return TickResult(0)
        rows = 0
        for number, prune in enumerate(_PRUNINGS):
            if not self._is_done[number]:
                # Rows that belong to jobs are only left behind when a partition is dropped.
                days = policy.days if prune in {prune_signals, prune_schedule_runs} else policy.partition_days
                pruned = prune(gateway, self._reached[number], days, batch)
                rows += pruned.rows
                self._reached[number] = pruned.reached
                self._is_done[number] = not pruned.reached
        has_more = not all(self._is_done)
        if not has_more:
            self._is_done = [False] * len(_PRUNINGS)
        return TickResult(rows, has_more=has_more)
