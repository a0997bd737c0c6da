"""Mark unresponsive workers as lost, and delete old worker rows."""

from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.presence import mark_lost_workers, prune_workers


class Presence(OnDemandTask):
    """Mark workers without a recent heartbeat as lost, and delete the rows of workers that stopped long ago.

    This only updates the worker list. The jobs of a lost worker are reclaimed when their leases expire.
    """

    name = "presence"
    interval_seconds = 10

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        lost = [] if self.grace.was_outage(seconds_ago=0) else mark_lost_workers(gateway, batch)
        pruned = prune_workers(gateway, batch)
        reports = tuple(
            partial(
                telemetry.warning,
                "worker.lost",
                "A worker stopped sending heartbeats. Its jobs will be reclaimed when their leases expire.",
                worker=worker.name,
                id=worker.id,
                silent_seconds=round(worker.silent_seconds, 1),
            )
            for worker in lost
        )
        return TickResult(len(lost) + pruned, has_more=len(lost) >= batch or pruned >= batch, reports=reports)
