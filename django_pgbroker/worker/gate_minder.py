"""What a worker's main thread does about breakers and quarantine: tell, hear, and hand back what is barred."""

import time
from collections.abc import Callable, Iterable

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.domain.plurals import counted
from django_pgbroker.domain.records import ClaimedJob, Verdict
from django_pgbroker.domain.states import Outcome
from django_pgbroker.runtime.declared_breakers import list_declared_breakers
from django_pgbroker.runtime.gates_news import announce_gates
from django_pgbroker.store.failures.breakers import declare_breakers, note_results
from django_pgbroker.store.failures.quarantine import count_deaths
from django_pgbroker.worker.breaker_counts import BreakerCounts
from django_pgbroker.worker.drain import hand_back
from django_pgbroker.worker.gates import KnownGates
from django_pgbroker.worker.holdings import Holdings
from django_pgbroker.worker.pools.pools import Pools
from django_pgbroker.worker.session import Session

#: So long later a death is told again whose job type another held.
_AGAIN_SECONDS = 1.0

#: The breakers of this code are declared anew so often, and so soon where one seems to be gone.
_RENEWAL_SECONDS = 3600.0
_SOON_SECONDS = 5.0


class GateMinder:
    """Called by the main thread alone.

    Args:
        session: of the worker.
        gates: as the worker knows them.
        pools: of the worker.
        holdings: of the worker.
        beat_now: has a heartbeat bring the gates at once.
    """

    def __init__(
        self,
        session: Session,
        gates: KnownGates,
        pools: Pools,
        holdings: Holdings,
        beat_now: Callable[[], None],
    ) -> None:
        self._session = session
        self._settings = session.options.settings
        self._gates = gates
        self._pools = pools
        self._holdings = holdings
        self._beat_now = beat_now
        self._counts = BreakerCounts(session.breakers)
        #: Names of job types, one for each child process that died under a handler.
        self._deaths: list[str] = []
        self._deaths_due_at = 0.0
        self._renew_at = time.monotonic() + _RENEWAL_SECONDS

    def note_ended(self, ended: Iterable[tuple[Verdict, ClaimedJob]], stale: frozenset[int]) -> None:
        """Count verdicts that a turn has recorded.

        Args:
            ended: all that the turn is done with.
            stale: jobs among them whose verdict was refused.
        """
        accepted = [(verdict, claim) for verdict, claim in ended if verdict.job_id not in stale]
        self._counts.count(accepted)
        if self._settings.quarantine_type_after_deaths is not None:
            types = self._session.directory.job_types
            self._deaths += [types[claim.job_type_id].name for each, claim in accepted if each.outcome is Outcome.LOST]

    def tell(self) -> None:
        """Tell the database what is due.

        Raises:
            psycopg.Error: as the server answered; it is told later.
        """
        if time.monotonic() >= self._renew_at:
            self._renew()
        if self._counts.is_due:
            self._tell_counts()
        if self._deaths and time.monotonic() >= self._deaths_due_at:
            self._tell_deaths()

    def _renew(self) -> None:
        """Say that the breakers are in use, and make those again that are gone; where a row is held, soon again."""
        self._renew_at = time.monotonic() + _RENEWAL_SECONDS
        declared = list_declared_breakers()
        if not declared:
            return
        try:
            breakers = declare_breakers(self._session.gateway, declared)
        except psycopg.errors.LockNotAvailable:
            self._renew_at = time.monotonic() + _SOON_SECONDS
            return
        if breakers != self._session.breakers:
            self._session.breakers = breakers
            self._counts = BreakerCounts(breakers)

    def _tell_counts(self) -> None:
        counts = self._counts.take()
        try:
            noted = note_results(self._session.gateway, counts)
        except BaseException:
            self._counts.put_back(counts)
            raise
        for each in noted:
            del counts[each.id]
        if counts:
            # held by somebody, or gone: then they are made again
            self._counts.put_back(counts)
            self._renew_at = min(self._renew_at, time.monotonic() + _SOON_SECONDS)
        opened = [each for each in noted if each.is_opened]
        if opened:
            self._gates.shut(self._counts[each.id] for each in opened)
            for each in opened:
                telemetry.warning("breaker.opened", f"Circuit breaker opened: {each.reason}.", breaker=each.name)
            self._spread()

    def _tell_deaths(self) -> None:
        """One statement a death: each child process counts, also when several died at once.

        One of a type that another holds is told later.
        """
        most, window = self._settings.quarantine_type_after_deaths, self._settings.quarantine_window_seconds
        assert most is not None, "else none is noted"
        for job_type in tuple(self._deaths):
            deaths = count_deaths(self._session.gateway, [job_type], most, window)
            if job_type in deaths.skipped:
                self._deaths_due_at = time.monotonic() + _AGAIN_SECONDS
                continue
            self._deaths.remove(job_type)
            for each in deaths.deadly:
                message = (
                    "Quarantined the job type after "
                    f"{counted(each.deaths, 'child process crash', 'child process crashes')}. Run `manage.py "
                    f"pgbroker_types release {each.name}` to resume it."
                )
                telemetry.error("job_type.quarantined", message, job_type=each.name)
                self._spread()

    def _spread(self) -> None:
        announce_gates(self._session.options.database)
        self._beat_now()

    def adopt(self, found: Iterable[ClaimedJob]) -> None:
        """Obey what has been heard: what is barred and waits here goes back, at no cost.

        Args:
            found: claims of the last turn that no pool has yet.
        """
        if not self._gates.has_news:
            return
        tokens = [claim.lease_token for claim in (*self._holdings.claims, *found)]
        self._gates.adopt(max(tokens, default=0))
        hand_back(self._pools, self._holdings, lambda claim: not self._gates.may_begin(claim))
