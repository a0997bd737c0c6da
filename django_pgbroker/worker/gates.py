"""What is barred, as this worker knows it: claims that were made before it heard of that go back, errors are parked."""

from collections.abc import Iterable

from django_pgbroker.domain.failures.breakers import StoredBreaker
from django_pgbroker.domain.failures.quarantined import park_quarantined
from django_pgbroker.domain.records import ClaimedJob, Gates, Verdict
from django_pgbroker.runtime.waiting_log import tell_quarantined


class KnownGates:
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
