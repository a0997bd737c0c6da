"""Look over blocked jobs and open groups: a safety net for what older code or a lost write has left behind."""

from django_pgbroker import telemetry
from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.blocked import find_stalled_groups, look_over_blocked_jobs
from django_pgbroker.store.workflows.group_fold import fold_groups


class BlockedSweeper(OnDemandTask):
    """A window of blocked jobs and one of groups each tick, round and round.

    What it mends should not have happened, so it says so. It only notes endings and decides groups: the settler, which
    comes every second, tells those who wait.
    """

    name = "blocked_sweeper"
    interval_seconds = 10
    # No index finds a stalled run group, so the shared check only reports the jobs that wait for one.
    max_skip_seconds = 60
    batch_size = 5_000

    def __init__(self) -> None:
        self._job_id = 0
        self._group_id = 0

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Look over up to ``batch`` jobs and as many groups."""
        looked = look_over_blocked_jobs(gateway, self._job_id, batch)
        stalled, self._group_id = find_stalled_groups(gateway, self._group_id, batch)
        decided = len(fold_groups(gateway, stalled).decided) if stalled else 0
        self._job_id = looked.reached
        moved = looked.mended + looked.noted + decided
        return TickResult(
            moved,
            # a net is drawn slowly: where something is caught, there may be more
            has_more=moved > 0 and bool(self._job_id or self._group_id),
            woken_queues=looked.woken_queues,
            reports=(lambda: _report(looked.mended, looked.noted, decided),) if moved else (),
        )


def _report(mended: int, noted: int, decided: int) -> None:
    telemetry.warning(
        "workflow.repaired",
        "Repaired jobs or run groups that were waiting for finished dependencies.",
        recounted=mended,
        endings=noted,
        groups=decided,
    )
