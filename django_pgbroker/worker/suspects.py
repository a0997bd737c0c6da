"""Run jobs that may have crashed a worker apart from each other, to find the one that did (decision 10)."""

from django_pgbroker import telemetry
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.verdicts import release
from django_pgbroker.store.renew import renew_leases
from django_pgbroker.worker.session import Session
from django_pgbroker.worker.state import WorkerState

#: After this many crashes, a suspect does not share its worker with any job.
_ALONE_AFTER = 2


class Suspects:
    """Hold at most one suspect, and decide when it starts. Main thread only."""

    def __init__(self, session: Session, state: WorkerState) -> None:
        self._session = session
        self._in_flight = state.in_flight
        self._stops = state.stops
        self._held: ClaimedJob | None = None
        self._is_started = False

    @property
    def has_room(self) -> bool:
        return self._held is None

    @property
    def is_exclusive(self) -> bool:
        """Whether the worker must claim nothing else."""
        return self._held is not None and self._held.suspicion >= _ALONE_AFTER

    def hold(self, claims: list[ClaimedJob]) -> list[ClaimedJob]:
        """Keep the first suspect among these in-flight claims, release any others, and return the ordinary claims."""
        suspects = [claim for claim in claims if claim.suspicion]
        if not suspects:
            return claims
        if self._held is None:
            self._held, self._is_started = suspects.pop(), False
            if self.is_exclusive:
                message = "This job was running during several worker crashes. It will run alone in this worker."
                telemetry.warning("job.isolated", message, job=self._held.id, crashes=self._held.suspicion)
        self._in_flight.accept(map(release, suspects))
        return [claim for claim in claims if not claim.suspicion]

    def take_startable(self, undispatched: int) -> ClaimedJob | None:
        """Return the suspect once it can start, after recording the start so that a crash is attributed to it."""
        claim = self._held
        if claim is None or self._is_started:
            return None
        if self.is_exclusive and len(self._in_flight) + undispatched > 1:
            if self._stops.find(claim.lease_token) or self._in_flight.is_lost(claim.lease_token):
                self.release_waiting()
            return None
        report = renew_leases(self._session.gateway, [claim], {claim.id}, self._session.options.settings.lease_seconds)
        if any(report):
            self.release_waiting()
            return None
        self._is_started = True
        return claim

    def release_waiting(self) -> None:
        """Release the suspect if it has not started."""
        if self._held is not None and not self._is_started:
            self._is_started = True
            self._in_flight.accept([release(self._held)])

    def forget_finished(self) -> bool:
        """Make room if the suspect is no longer in flight. Return whether that happened."""
        if self._held is None or self._in_flight.find(self._held.id) is self._held:
            return False
        self._held = None
        return True
