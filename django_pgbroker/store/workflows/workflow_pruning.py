"""Forget edges, names, tags, signals, run groups and occurrences with the history of their jobs."""

from typing import NamedTuple

from django_pgbroker.store.gateway import Gateway

#: Occurrences of each schedule that stay, however old: those that its page shows.
KEPT_OCCURRENCES = 20


class Pruned(NamedTuple):
    """How many rows went, and the last id that was read; 0 when nothing is left behind it."""

    rows: int
    reached: int


def prune_edges(gateway: Gateway, after: int, days: int, batch: int) -> Pruned:
    """Read ``batch`` edges behind an id, and forget those that are so old and whose jobs are gone from both tables.

    The other functions of this module are alike.

    Raises:
        psycopg.Error: as the server answered; nothing is deleted.
    """
    return _read(gateway.fetch_one("prune_edges", {"after": after, "days": days, "batch": batch}))


def prune_job_names(gateway: Gateway, after: int, days: int, batch: int) -> Pruned:
    """A name is as old as its job, and may be given to another one when that is gone."""
    return _read(gateway.fetch_one("prune_job_names", {"after": after, "days": days, "batch": batch}))


def prune_tags(gateway: Gateway, after: int, days: int, batch: int) -> Pruned:
    """Delete the tags of deleted jobs. ``after`` is a job ID."""
    return _read(gateway.fetch_one("prune_tags", {"after": after, "days": days, "batch": batch}))


def prune_signals(gateway: Gateway, after: int, days: int, batch: int) -> Pruned:
    """A signal that was sent so long ago is kept for nobody."""
    return _read(gateway.fetch_one("prune_signals", {"after": after, "days": days, "batch": batch}))


def prune_run_groups(gateway: Gateway, after: int, days: int, batch: int) -> Pruned:
    """A group goes when it ended so long ago, and its members, nested groups and edges are gone."""
    return _read(gateway.fetch_one("prune_run_groups", {"after": after, "days": days, "batch": batch}))


def prune_schedule_runs(gateway: Gateway, after: int, days: int, batch: int) -> Pruned:
    """An occurrence goes when it was made so long ago and its work has ended; the last ones of a schedule stay."""
    params = {"after": after, "days": days, "kept": KEPT_OCCURRENCES, "batch": batch}
    return _read(gateway.fetch_one("prune_schedule_runs", params))


def _read(row: tuple[int | None, int]) -> Pruned:
    reached, rows = row
    return Pruned(int(rows), int(reached or 0))
