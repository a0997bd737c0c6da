"""Complete an atomic job inside its handler's transaction, and update the statistics afterwards."""

from collections.abc import Sequence

from django_pgbroker.domain.directives import TransactionEnded
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.encoding import storable_results
from django_pgbroker.store.frozen_sessions import FROZEN_SECONDS
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: The SQLSTATEs that ``complete_job`` raises if the claim has ended or a cancellation was requested.
STALE = "PB001"
CANCELLED = "PB002"


def complete_job(gateway: CallerGateway, result: AttemptResult, marker: str) -> None:
    """Complete a job in the current transaction, guarded by its fencing token.

    Raises:
        psycopg.Error: The transaction has failed. The SQLSTATE may be ``STALE`` or ``CANCELLED``.
        TransactionEnded: This isn't the transaction that has ``marker``. Nothing was recorded.
    """
    gateway.connection.validate_no_broken_transaction()
    [result] = storable_results(gateway.connection.connection, [result])
    params = {
        "id": result.job_id,
        "token": result.lease_token,
        "run_microseconds": result.run_microseconds,
        "result": result.result,
        "reason": result.reason,
        "marker": marker,
        "idle_milliseconds": int(FROZEN_SECONDS * 1000),
    }
    if not gateway.send_closing("complete_job", params):
        raise TransactionEnded


def send_count_completed_jobs(gateway: Gateway, results: Sequence[AttemptResult]) -> None:
    """Add the jobs that ``complete_job()`` recorded to the statistics."""
    params = {
        "ids": array_of_integers(result.job_id for result in results),
        "tokens": array_of_integers(result.lease_token for result in results),
    }
    gateway.send("count_completed_jobs", params)
