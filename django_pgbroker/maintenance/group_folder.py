"""Count what ended in run groups where no worker does: members that expired, were cancelled, or whose worker died."""

from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.runtime.waiting_log import report_held
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.group_fold import find_uncounted_groups, fold_groups
from django_pgbroker.store.workflows.settle import settle_through

#: Batches of dependants of the groups that were decided; the settler does the rest.
_ROUNDS = 3


class GroupFolder(OnDemandTask):
    """Groups that have deltas; those whose row somebody holds come at the next tick."""

    name = "group_folder"
    interval_seconds = 1.0
    is_routine = True

    def __init__(self) -> None:
        #: Behind the last group of a full batch, so that busy groups do not hold up the others.
        self._after = 0

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Fold up to ``batch`` groups, and tell those who wait for the decided ones."""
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
