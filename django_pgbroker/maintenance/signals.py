"""Satisfy dependencies on signals that were already sent."""

from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.signals import find_missed_signals, satisfy_edges

_FIRST = (0, "")

#: The number of signal names checked per tick.
_NAMES = 1_000


class SignalSweeper(OnDemandTask):
    """Satisfy the dependencies that sending a signal skipped, because they were locked or there were too many."""

    name = "signals"
    interval_seconds = 5.0
    is_routine = True

    def __init__(self) -> None:
        self._after = _FIRST

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Check up to a thousand awaited signal names, and satisfy up to ``batch`` dependencies on each."""
        missed = find_missed_signals(gateway, self._after, _NAMES, batch)
        satisfied = satisfy_edges(gateway, missed.edge_ids)
        has_more = satisfied.edges >= batch
        if not has_more:
            self._after = missed.last or _FIRST
        return TickResult(satisfied.edges, has_more=has_more, woken_queues=satisfied.queues)
