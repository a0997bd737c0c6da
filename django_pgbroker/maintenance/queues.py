"""Tasks that resume and reorder paused queues."""

from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.maintenance.base import OnDemandTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.queues import find_paused_reorders, reorder_jobs, resume_due_queues


class QueueResumer(OnDemandTask):
    """Resume queues when their pause expires. If no process runs this task, they stay paused."""

    name = "resumer"
    interval_seconds = 10.0
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Resume all due queues regardless of ``batch``, as there are few queues."""
        names = resume_due_queues(gateway, actor="pgbroker", source="duty", reason="pause expired")
        reports = tuple(
            partial(telemetry.info, "queue.resumed", "Resumed the queue because its pause expired.", queue=n)
            for n in names
        )
        return TickResult(len(names), woken_queues=frozenset(names), reports=reports)


class QueueReorderer(OnDemandTask):
    """Recalculate the claim order of a paused queue, because the built-in job that normally does so can't run.

    This makes one pass, so that the queue resumes in the new order. The job then catches any rows that were missed.
    """

    name = "reorderer"
    interval_seconds = 10
    batch_size = 5_000
    is_routine = True

    def __init__(self) -> None:
        #: For each reorder job, the last ID that was read, or ``None`` when the pass is complete.
        self._positions: dict[int, int | None] = {}

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Read the next ``batch`` jobs for the first incomplete pass."""
        queues = find_paused_reorders(gateway)
        self._positions = {job_id: self._positions.get(job_id, 0) for job_id in queues}
        for job_id, position in self._positions.items():
            if position is not None:
                result = reorder_jobs(gateway, queues[job_id], position, batch)
                self._positions[job_id] = result.last_id
                return TickResult(result.moved, has_more=True)
        return TickResult(0)
