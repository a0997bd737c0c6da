"""Delete old edges, job names, tags, signals, run groups and occurrences."""

from typing import NamedTuple

from django_pgbroker.store.gateway import Gateway

#: The number of latest occurrences that each schedule keeps for its admin page, however old they are.
KEPT_OCCURRENCES = 20


class PruneResult(NamedTuple):
    """The number of rows deleted, and the last ID scanned, or 0 if no old rows are left."""

    rows: int
    reached: int


def prune(gateway: Gateway, statement: str, after: int, days: int, batch: int) -> PruneResult:
    """Scan ``batch`` rows after the ID ``after``, and delete those older than ``days``. Call ``lock_holds()`` first."""
    reached, rows = gateway.fetch_one(
        statement, {"after": after, "days": days, "kept": KEPT_OCCURRENCES, "batch": batch}
    )
    return PruneResult(int(rows), int(reached or 0))
