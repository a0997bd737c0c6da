"""Complete a transactional job inside its handler's transaction, and count it afterwards."""

from collections.abc import Sequence

from django_pgbroker.domain.directives import TransactionEnded
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.encoding import storable_results
from django_pgbroker.store.frozen_sessions import FROZEN_SECONDS
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: SQLSTATEs of the closing statement: the claim is over; somebody wants the job cancelled.
STALE = "PB001"
CANCELLED = "PB002"


def complete_job(gateway: CallerGateway, result: AttemptResult, marker: str) -> None:
    """Record that a job is completed, behind its fencing token, in the transaction that ``gateway`` is in.

    Raises:
        psycopg.Error: ``STALE`` or ``CANCELLED``, or as the server answered; the transaction has failed.
        TransactionEnded: this is not the transaction that has ``marker``; nothing was recorded.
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
    """Send the counting of jobs that ``complete_job`` has recorded; for the worker's turn."""
    params = {
        "ids": array_of_integers(result.job_id for result in results),
        "tokens": array_of_integers(result.lease_token for result in results),
    }
    gateway.send("count_completed_jobs", params)
