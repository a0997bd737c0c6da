"""Record which attempts of a job have timed out, for ``limit_timeouts()``."""

from collections.abc import Iterable, Sequence

from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import Outcome
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway


def list_retried_timeouts(results: Iterable[AttemptResult]) -> list[AttemptResult]:
    return [each for each in results if each.outcome is Outcome.TIMED_OUT and not each.next_state.is_finished]


def send_record_timeouts(gateway: Gateway, results: Sequence[AttemptResult]) -> None:
    """Send this between ``send_lock_outcomes()`` and the acknowledgement of these results, in their transaction."""
    ids, tokens = zip(*sorted((each.job_id, each.lease_token) for each in results), strict=True)
    gateway.send("record_timeouts", {"ids": array_of_integers(ids), "tokens": array_of_integers(tokens)})
