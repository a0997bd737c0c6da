"""Satisfy dependencies on signals that were sent while their rows were busy, or there were too many."""

from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.signals import find_missed_signals, satisfy_edges

_FIRST = (0, "")

#: Names of signals that are looked at in one tick.
_NAMES = 1_000


class SignalSweeper(OnDemandTask):
    """Sending a signal satisfies what it can without waiting; this does the rest, name by name in turn."""

    name = "signals"
    interval_seconds = 5.0
    is_routine = True

    def __init__(self) -> None:
        self._after = _FIRST

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Look at up to a thousand names that are waited for, and satisfy up to ``batch`` dependencies on each."""
        missed = find_missed_signals(gateway, self._after, _NAMES, batch)
        satisfied = satisfy_edges(gateway, missed.edge_ids)
        has_more = satisfied.edges >= batch
        if not has_more:
            self._after = missed.last or _FIRST
        return TickResult(satisfied.edges, has_more=has_more, woken_queues=satisfied.queues)
