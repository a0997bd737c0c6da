"""Pause the limits of a job whose error has a ``Retry-After``, if they have ``pause_on_retry_after``."""

from collections.abc import Iterable

from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.store.arrays import array_of_integers, array_of_numbers
from django_pgbroker.store.gateway import CallerGateway, Gateway


def pause_limit_keys(gateway: Gateway, results: Iterable[AttemptResult]) -> None:
    """Call this outside a transaction, before the ``results`` are acknowledged and their slots are free again."""
    if paused := sorted((each.job_id, each.lease_token, each.pause_seconds) for each in results if each.pause_seconds):
        ids, tokens, seconds = zip(*paused, strict=True)
        params = {"ids": array_of_integers(ids), "tokens": array_of_integers(tokens)}
        gateway.execute("pause_limit_keys", {**params, "seconds": array_of_numbers(seconds)})


def end_pauses(gateway: CallerGateway, limit_ids: Iterable[int]) -> list[str | None]:
    """End the pauses of these limits. For each key that was paused, return the queue that should poll, if any."""
    return [queue for (queue,) in gateway.fetch("end_pauses", {"ids": array_of_integers(limit_ids)})]


def find_pausing_limits(gateway: CallerGateway) -> set[int]:
    """Return the IDs of the stored limits that have ``pause_on_retry_after``."""
    return {limit_id for (limit_id,) in gateway.fetch("find_pausing_limits")}
