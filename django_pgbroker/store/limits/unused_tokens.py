"""Give a rate limit back the tokens of jobs that were claimed, but return to their queue without having started."""

from collections.abc import Iterable, Sequence

from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import Outcome
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway


def list_refundable(results: Iterable[AttemptResult]) -> list[AttemptResult]:
    """A release with a cause has changed the job's keys or costs, so they no longer show what its claim took."""
    return [each for each in results if each.outcome is Outcome.RELEASED and not each.cause]


def send_list_unused_tokens(gateway: Gateway, results: Sequence[AttemptResult]) -> None:
    """Send this between ``send_lock_outcomes()`` and the acknowledgement. Then lock keys with ``returns_tokens``."""
    ids, tokens = zip(*sorted((each.job_id, each.lease_token) for each in results), strict=True)
    gateway.send("list_unused_tokens", {"ids": array_of_integers(ids), "tokens": array_of_integers(tokens)})
