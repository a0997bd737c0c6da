"""Release the locks of a pgbroker process that froze in the middle of a transaction."""

from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.frozen_sessions import end_frozen_sessions
from django_pgbroker.store.gateway import Gateway


class FrozenSessions(OnDemandTask):
    """Terminate the sessions of pgbroker processes that froze in a transaction, to release their locks.

    PostgreSQL's idle timeout misses a session that is in a pipeline or whose client has stopped reading. This task
    takes no lock, because the frozen process could be holding it.
    """

    name = "frozen_sessions"
    interval_seconds = 5
    in_transaction = False

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        ended = end_frozen_sessions(gateway, batch)
        message = "Terminated the database session of a frozen process to release its locks."
        reports = (partial(telemetry.warning, "session.terminated", message, session=name) for name in ended)
        return TickResult(len(ended), reports=tuple(reports))
