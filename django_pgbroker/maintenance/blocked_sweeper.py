"""Repair blocked jobs and run groups that older code or a lost write left waiting."""

from django_pgbroker import telemetry
from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.blocked import find_stalled_groups, look_over_blocked_jobs
from django_pgbroker.store.workflows.group_fold import fold_groups


class BlockedSweeper(OnDemandTask):
    """Repair blocked jobs and run groups that older code or a lost write left waiting.

    Each tick scans the next window of jobs and of groups, wrapping around at the end. A repair should never be needed,
    so it is logged as a warning. This task only records finished parents and finishes groups. ``DependencyUpdater``
    then updates the dependents.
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
        """Check up to ``batch`` jobs and as many groups."""
        looked = look_over_blocked_jobs(gateway, self._job_id, batch)
        stalled, self._group_id = find_stalled_groups(gateway, self._group_id, batch)
        decided = len(fold_groups(gateway, stalled).decided) if stalled else 0
        self._job_id = looked.reached
        moved = looked.mended + looked.noted + decided
        return TickResult(
            moved,
            # Only continue at once after a repair, because there may be more damage nearby.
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
