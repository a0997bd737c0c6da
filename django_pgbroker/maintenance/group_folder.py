"""Update the counters of run groups."""

from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.runtime.waiting_log import report_held
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.group_fold import find_uncounted_groups, fold_groups
from django_pgbroker.store.workflows.settle import settle_through

#: Batches of dependents to update after groups finish. ``DependencyUpdater`` does the rest.
_ROUNDS = 3


class GroupFolder(OnDemandTask):
    """Aggregate the run group deltas that no worker does, such as those of expired, cancelled or lost members.

    A group whose row is locked is left for the next tick.
    """

    name = "group_folder"
    interval_seconds = 1.0
    is_routine = True

    def __init__(self) -> None:
        #: The last group of a full batch. Continuing after it keeps locked groups from delaying the others.
        self._after = 0

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Aggregate up to ``batch`` groups, and update the dependents of the groups that finish."""
        ids = find_uncounted_groups(gateway, batch, self._after)
        self._after = ids[-1] if len(ids) >= batch else 0
        if not ids:
            return TickResult(0)
        folded = fold_groups(gateway, ids)
        settled = settle_through(gateway, batch, _ROUNDS, group_ids=folded.decided)
        return TickResult(
            folded.deltas,
            has_more=bool(len(ids) >= batch or folded.unfinished or settled.group_ids),
            woken_queues=settled.woken_queues,
            reports=(report_held(gateway, settled.holds),),
        )
