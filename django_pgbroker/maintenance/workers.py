"""Tasks that detect lost workers and frozen processes."""

from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.maintenance.base import OnDemandTask, TickResult
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.sessions import terminate_frozen_sessions
from django_pgbroker.store.workers import mark_lost_workers, prune_workers


class WorkerMonitor(OnDemandTask):
    """Mark workers without a recent heartbeat as lost, and delete the rows of workers that stopped long ago.

    This only updates the worker list. The jobs of a lost worker are reclaimed when their leases expire.
    """

    name = "presence"
    interval_seconds = 10

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        lost = [] if self.grace.was_outage(seconds_ago=0) else mark_lost_workers(gateway, batch)
        pruned = prune_workers(gateway, batch, get_settings().retention_policy.worker_days)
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


class FrozenSessionTerminator(OnDemandTask):
    """Terminate the sessions of pgbroker processes that froze in a transaction, to release their locks.

    PostgreSQL's idle timeout misses a session that is in a pipeline or whose client has stopped reading. This task
    takes no lock, because the frozen process could be holding it.
    """

    name = "frozen_sessions"
    interval_seconds = 5
    in_transaction = False

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        terminated = terminate_frozen_sessions(gateway, batch)
        message = "Terminated the database session of a frozen process to release its locks."
        reports = (partial(telemetry.warning, "session.terminated", message, session=name) for name in terminated)
        return TickResult(len(terminated), reports=tuple(reports))
