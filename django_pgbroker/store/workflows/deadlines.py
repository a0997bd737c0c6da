"""Start the relative deadlines of edges.

A job's edges have three phases: those without a relative deadline, then jobs and run groups with one, then signals with
one. A deadline starts once the earlier phases are met, so two deadlines never wait for each other.

The statements that satisfy an edge know nothing of this. A maintenance task finds the deadlines that are due to start.
"""

from typing import NamedTuple

from django_pgbroker.domain.validation import TimeSpec
from django_pgbroker.domain.workflows.graph import LATE_AFTER_END
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway


class StartedDeadlines(NamedTuple):
    """The number of edges that changed, and the ID to continue after, which is 0 at the end."""

    edges: int
    reached: int


def deadline_phase(deadline: TimeSpec, signal: str | None) -> int:
    if deadline.seconds is None:
        return 0
    return 1 if signal is None else 2


def start_deadlines(gateway: Gateway, after: int, batch: int) -> StartedDeadlines:
    """Check the next ``batch`` unstarted deadlines, skipping locked edges. Call this in a transaction."""
    rows = gateway.fetch("find_unstarted_deadlines", {"after": after, "batch": batch})
    changed = 0
    if due := [edge_id for edge_id, is_due in rows if is_due]:
        # Lock first, so that the next statement sees a job that was redriven in the meantime.
        locked = [row[0] for row in gateway.fetch("lock_edges", {"ids": array_of_integers(due)})]
        changed = len(gateway.fetch("start_deadlines", {"ids": array_of_integers(locked), "reason": LATE_AFTER_END}))
    return StartedDeadlines(changed, rows[-1][0] if len(rows) >= batch else 0)
