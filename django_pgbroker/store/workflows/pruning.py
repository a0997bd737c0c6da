"""Delete old edges, job names, tags, signals, run groups and occurrences.

Each function scans ``batch`` rows after the ID ``after`` and only deletes rows that are older than ``days``. Call
``lock_holds()`` first.
"""

from typing import NamedTuple

from django_pgbroker.store.gateway import Gateway

#: The number of latest occurrences that each schedule keeps for its admin page, however old they are.
KEPT_OCCURRENCES = 20


class PruneResult(NamedTuple):
    """The number of rows deleted, and the last ID scanned, or 0 if no old rows are left."""

    rows: int
    reached: int


def prune_edges(gateway: Gateway, after: int, days: int, batch: int) -> PruneResult:
    """Delete the edges of deleted jobs."""
    return _read(gateway.fetch_one("prune_edges", {"after": after, "days": days, "batch": batch}))


def prune_job_names(gateway: Gateway, after: int, days: int, batch: int) -> PruneResult:
    """Delete the names of deleted jobs, so that they can be used again."""
    return _read(gateway.fetch_one("prune_job_names", {"after": after, "days": days, "batch": batch}))


def prune_tags(gateway: Gateway, after: int, days: int, batch: int) -> PruneResult:
    """Delete the tags of deleted jobs. ``after`` is a job ID."""
    return _read(gateway.fetch_one("prune_tags", {"after": after, "days": days, "batch": batch}))


def prune_signals(gateway: Gateway, after: int, days: int, batch: int) -> PruneResult:
    return _read(gateway.fetch_one("prune_signals", {"after": after, "days": days, "batch": batch}))


def prune_run_groups(gateway: Gateway, after: int, days: int, batch: int) -> PruneResult:
    """Delete finished groups that have no members, nested groups or edges left."""
    return _read(gateway.fetch_one("prune_run_groups", {"after": after, "days": days, "batch": batch}))


def prune_schedule_runs(gateway: Gateway, after: int, days: int, batch: int) -> PruneResult:
    """Delete occurrences whose job or run group has finished, except the latest of each schedule."""
    params = {"after": after, "days": days, "kept": KEPT_OCCURRENCES, "batch": batch}
    return _read(gateway.fetch_one("prune_schedule_runs", params))


def _read(row: tuple[int | None, int]) -> PruneResult:
    reached, rows = row
    return PruneResult(int(rows), int(reached or 0))
