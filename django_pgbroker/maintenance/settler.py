"""Tell those who wait what has ended, where the worker that ended it has not, and end the waits that took too long."""

from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.runtime.waiting_log import report_held
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.settle import join, settle_endings, settle_late_edges


class Settler(OnDemandTask):
    """Notices of endings, in order, and deadlines. What others hold at the moment is told at the next tick."""

    name = "settler"
    interval_seconds = 1.0
    is_routine = True

    def __init__(self) -> None:
        #: The last notice that was looked at: those that cannot be settled must not hold up the ones behind them.
        self._after = 0

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Settle up to ``batch`` notices, edges of jobs, edges of groups, and late edges."""
        endings = settle_endings(gateway, batch, self._after)
        late = settle_late_edges(gateway, batch)
        # a full batch of which nothing could be settled is passed over until the others have had their turn
        self._after = endings.reached if endings.is_stuck else 0
        settled = join([endings, late])
        return TickResult(
            settled.edges or settled.told,
            has_more=settled.has_more or settled.is_stuck,
            woken_queues=settled.woken_queues,
            reports=(report_held(gateway, settled.holds),),
        )
