"""What is barred, as this worker knows it: claims that were made before it heard of that go back, errors are parked."""

import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.domain.failures.breakers import StoredBreaker
from django_pgbroker.domain.failures.quarantined import park_quarantined
from django_pgbroker.domain.plurals import counted
from django_pgbroker.domain.records import ClaimedJob, Gates, Verdict
from django_pgbroker.domain.states import Outcome
from django_pgbroker.runtime.declared_breakers import list_declared_breakers
from django_pgbroker.runtime.gates_news import announce_gates
from django_pgbroker.runtime.waiting_log import tell_quarantined
from django_pgbroker.store.failures.breakers import Counts, declare_breakers, note_results
from django_pgbroker.store.failures.quarantine import count_deaths
from django_pgbroker.worker.claims import InFlightJobs, release_matching
from django_pgbroker.worker.pools.base import Pools
from django_pgbroker.worker.session import Session

_FAILURES = frozenset({Outcome.FAILED, Outcome.TIMED_OUT, Outcome.LOST})

#: Successes alone wait for this part of the shortest window at most.
_PATIENCE = 0.25

#: Where another session holds the breaker, it is told again after this long.
_COUNTS_RETRY_SECONDS = 0.05

#: So long later a death is told again whose job type another held.
_DEATHS_RETRY_SECONDS = 1.0

#: The breakers of this code are declared anew so often, and so soon where one seems to be gone.
_RENEWAL_SECONDS = 3600.0
_SOON_SECONDS = 5.0


class BreakerState:
    """Noted by the lease keeper, adopted by the main thread, asked in any thread.

    A claim asks the database what is barred, so one that was made after the news is let through whatever they say: only
    tokens up to the highest that was held when they were adopted are held back.
    """

    def __init__(self) -> None:
        self._news = Gates()
        #: Read and replaced as one: the gates, and the highest token that they are for.
        self._adopted: tuple[Gates, int] = (Gates(), 0)

    def note(self, gates: Gates) -> bool:
        """Take in what a heartbeat brought; whether there is something to adopt."""
        self._news = gates
        return self.has_news

    @property
    def has_news(self) -> bool:
        """Whether the main thread has something to adopt."""
        return self._news != self._adopted[0]

    def adopt(self, highest_token: int) -> None:
        """Count what was noted from now on.

        Args:
            highest_token: of the claims that were made before.
        """
        self._adopted = (self._news, highest_token)

    def shut(self, breakers: Iterable[StoredBreaker]) -> None:
        """Note breakers that this worker has just opened itself: for what they guard there is no probe yet."""
        for breaker in breakers:
            queues = frozenset() if breaker.queue_id is None else frozenset({breaker.queue_id})
            self._news = self._news._replace(
                barred_types=self._news.barred_types.union(breaker.job_type_ids),
                barred_queues=self._news.barred_queues | queues,
                probes=frozenset(),
            )

    def may_begin(self, claim: ClaimedJob) -> bool:
        """Whether nothing bars this claim."""
        gates, highest_token = self._adopted
        if not (gates.barred_types or gates.barred_queues) or claim.lease_token > highest_token:
            return True
        is_barred = claim.job_type_id in gates.barred_types or claim.queue_id in gates.barred_queues
        return not is_barred or claim.id in gates.probes

    def is_muted(self, fingerprint: int) -> bool:
        """Whether operators want no more words about errors of this kind."""
        return fingerprint in self._news.muted

    def divert(self, verdicts: list[Verdict]) -> list[Verdict]:
        """Have jobs wait in quarantine that would be tried again after an error whose kind is quarantined."""
        quarantined = self._news.quarantined
        return [_park(verdict, quarantined) for verdict in verdicts] if quarantined else verdicts


def _park(verdict: Verdict, quarantined: frozenset[int]) -> Verdict:
    parked = park_quarantined(verdict, quarantined)
    if parked is not verdict:
        tell_quarantined(parked.reason or "", job=verdict.job_id, token=verdict.lease_token)
    return parked


class BreakerCounts:
    """Kept by the main thread. Failures are told with the next turn, successes when there is time.

    Args:
        breakers: all that exist, with the ids of what they guard.
    """

    def __init__(self, breakers: Sequence[StoredBreaker]) -> None:
        self._breakers = {breaker.id: breaker for breaker in breakers}
        self._by_type: dict[int, list[int]] = defaultdict(list)
        self._by_queue: dict[int, list[int]] = defaultdict(list)
        for breaker in breakers:
            for type_id in breaker.job_type_ids:
                self._by_type[type_id].append(breaker.id)
            if breaker.queue_id is not None:
                self._by_queue[breaker.queue_id].append(breaker.id)
        self._patience = min((breaker.window_seconds for breaker in breakers), default=0.0) * _PATIENCE
        self._waiting: dict[int, Counts] = {}
        self._due_at = float("inf")

    def __getitem__(self, breaker_id: int) -> StoredBreaker:
        """The breaker of this id."""
        return self._breakers[breaker_id]

    @property
    def is_due(self) -> bool:
        """Whether it is time to tell the database."""
        return bool(self._waiting) and time.monotonic() >= self._due_at

    def count(self, ended: Iterable[tuple[Verdict, ClaimedJob]]) -> None:
        """Add verdicts that the database has accepted; what was handed back, snoozed or cancelled is neither."""
        if not self._breakers:
            return
        for verdict, claim in ended:
            is_failure = verdict.outcome in _FAILURES
            if not (is_failure or verdict.outcome is Outcome.COMPLETED):
                continue
            for breaker_id in (*self._by_type.get(claim.job_type_id, ()), *self._by_queue.get(claim.queue_id, ())):
                self._add(breaker_id, Counts(int(is_failure), int(not is_failure)))
                self._expect(0.0 if is_failure else self._patience)

    def take(self) -> dict[int, Counts]:
        """All that waits; nothing waits any more."""
        taken, self._waiting, self._due_at = self._waiting, {}, float("inf")
        return taken

    def put_back(self, counts: dict[int, Counts]) -> None:
        """What could not be told waits again."""
        for breaker_id, each in counts.items():
            self._add(breaker_id, each)
            self._expect(_COUNTS_RETRY_SECONDS)

    def _add(self, breaker_id: int, more: Counts) -> None:
        failures, successes = self._waiting.get(breaker_id, (0, 0))
        self._waiting[breaker_id] = Counts(failures + more.failures, successes + more.successes)

    def _expect(self, seconds: float) -> None:
        self._due_at = min(self._due_at, time.monotonic() + seconds)


class BreakerMonitor:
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
        state: BreakerState,
        pools: Pools,
        in_flight: InFlightJobs,
        beat_now: Callable[[], None],
    ) -> None:
        self._session = session
        self._settings = session.options.settings
        self._state = state
        self._pools = pools
        self._in_flight = in_flight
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

    def flush(self) -> None:
        """Tell the database what is due.

        Raises:
            psycopg.Error: as the server answered; it is told later.
        """
        if time.monotonic() >= self._renew_at:
            self._renew()
        if self._counts.is_due:
            self._flush_counts()
        if self._deaths and time.monotonic() >= self._deaths_due_at:
            self._flush_deaths()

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

    def _flush_counts(self) -> None:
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
            self._state.shut(self._counts[each.id] for each in opened)
            for each in opened:
                telemetry.warning("breaker.opened", f"Circuit breaker opened: {each.reason}.", breaker=each.name)
            self._spread()

    def _flush_deaths(self) -> None:
        """One statement a death: each child process counts, also when several died at once.

        One of a type that another holds is told later.
        """
        most, window = self._settings.quarantine_type_after_deaths, self._settings.quarantine_window_seconds
        assert most is not None, "else none is noted"
        for job_type in tuple(self._deaths):
            deaths = count_deaths(self._session.gateway, [job_type], most, window)
            if job_type in deaths.skipped:
                self._deaths_due_at = time.monotonic() + _DEATHS_RETRY_SECONDS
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
        if not self._state.has_news:
            return
        tokens = [claim.lease_token for claim in (*self._in_flight.claims, *found)]
        self._state.adopt(max(tokens, default=0))
        release_matching(self._pools, self._in_flight, lambda claim: not self._state.may_begin(claim))
