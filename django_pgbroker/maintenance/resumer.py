"""Resume queues when their pause expires."""

from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.pause import resume_due_queues


class Resumer(OnDemandTask):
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
