"""Update the dependents of finished parents."""

from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.runtime.waiting_log import report_held
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.settle import join, settle_endings, settle_late_edges


class Settler(OnDemandTask):
    """Update the dependents of finished parents if no worker has, and fail dependencies that are past their deadline.

    Rows that are locked are left for the next tick.
    """

    name = "settler"
    interval_seconds = 1.0
    is_routine = True

    def __init__(self) -> None:
        #: The last ``ParentEnding`` that was checked, so that locked rows don't delay the later ones.
        self._after = 0

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Process up to ``batch`` each of finished parents, job edges, group edges and overdue edges."""
        endings = settle_endings(gateway, batch, self._after)
        late = settle_late_edges(gateway, batch)
        # Skip a full batch that made no progress until the later rows have been processed.
        self._after = endings.reached if endings.is_stuck else 0
        settled = join([endings, late])
        return TickResult(
            settled.edges or settled.told,
            has_more=settled.has_more or settled.is_stuck,
            woken_queues=settled.woken_queues,
            reports=(report_held(gateway, settled.holds),),
        )
