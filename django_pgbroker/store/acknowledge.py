"""Record the results of attempts. Each write is guarded by the claim's fencing token."""

import json
from collections.abc import Callable, Collection, Sequence
from operator import itemgetter
from typing import Any

import psycopg

from django_pgbroker.domain.records import AckReport, AttemptResult, ErrorRecord
from django_pgbroker.domain.states import JobState
from django_pgbroker.store.arrays import array_of_booleans, array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.encoding import storable_results
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.personal_data.holds import HOLD_LOCK
from django_pgbroker.store.transfers import upload_results


def upload_large_results(gateway: Gateway, results: Sequence[AttemptResult], on_piece: Callable[[], None]) -> int:
    """Call this first in a transaction. Return the ``pieces`` for ``send_acknowledge_jobs()``."""
    ordered = sorted(results, key=itemgetter(0))
    texts = [each.result for each in ordered] + [each.reason for each in ordered]
    texts += _encode_errors([each.error for each in ordered])
    return upload_results(gateway, array_of_texts(texts), on_piece)


def send_acknowledge_jobs(
    gateway: Gateway,
    results: Sequence[AttemptResult],
    *,
    only_expired: bool = False,
    spared: Collection[int] = (),
    pieces: int = 0,
) -> psycopg.Cursor[Any]:
    """Send ``acknowledge_jobs`` without waiting. Read the result with ``read_ack_report()``."""
    ids, tokens, outcomes, next_states, delays, run_microseconds, return_values, errors, reasons, _, causes, _ = zip(
        *sorted(results, key=itemgetter(0)), strict=True
    )
    return gateway.send(
        "acknowledge_jobs",
        {
            "ids": array_of_integers(ids),
            "tokens": array_of_integers(tokens),
            "outcomes": array_of_integers(outcomes),
            "next_states": array_of_integers(next_states),
            "delays": array_of_numbers(delays if min(next_states) < JobState.COMPLETED else ()),
            "run_microseconds": array_of_integers(run_microseconds),
            "results": None if pieces else array_of_texts(_unless_null(return_values)),
            "pieces": pieces,
            "errors": None if pieces else array_of_texts(_encode_errors(errors)),
            "reasons": None if pieces else array_of_texts(_unless_null(reasons)),
            "causes": array_of_integers(causes if min(next_states) < JobState.COMPLETED or any(causes) else ()),
            "lapsed": only_expired,
            "spared": array_of_integers(spared),
        },
    )


def send_acknowledge_successes(gateway: Gateway, results: Sequence[AttemptResult]) -> psycopg.Cursor[Any]:
    """Acknowledge completed jobs at less cost. Retry those reported as busy with ``send_acknowledge_jobs``."""
    ids, tokens, _, _, _, run_microseconds, return_values, _, reasons, _, _, _ = zip(
        *sorted(results, key=itemgetter(0)), strict=True
    )
    return gateway.send(
        "acknowledge_successes",
        {
            "ids": array_of_integers(ids),
            "tokens": array_of_integers(tokens),
            "run_microseconds": array_of_integers(run_microseconds),
            "results": array_of_texts(_unless_null(return_values)),
            "reasons": array_of_texts(_unless_null(reasons)),
        },
    )


def _unless_null[T](values: Sequence[T | None]) -> Sequence[T | None]:
    """Return an empty array if all values are ``None``. In SQL, every element of an empty array is NULL."""
    return () if values.count(None) == len(values) else values


def send_lock_outcomes(gateway: Gateway, results: Sequence[AttemptResult], omitting: Collection[int]) -> None:
    """Lock the jobs before anything that prepares their acknowledgement, which then reports the others as busy.

    Args:
        results: At least one, and at most one per job.
        omitting: The IDs of the job types whose successes get no history, unless it is needed.
    """
    rows = sorted((each.job_id, each.lease_token, each.next_state is JobState.COMPLETED) for each in results)
    ids, tokens, succeeded = zip(*rows, strict=True)
    gateway.send(
        "lock_outcomes",
        {
            "ids": array_of_integers(ids),
            "tokens": array_of_integers(tokens),
            "succeeded": array_of_booleans(succeeded),
            "job_type_ids": array_of_integers(omitting),
            "hold_lock": HOLD_LOCK,
        },
    )
    if omitting and any(succeeded):
        gateway.send("omit_history")


def send_empty_forwarding_jobs(gateway: Gateway, results: Sequence[AttemptResult], job_types: Collection[str]) -> None:
    """Delete the content of the jobs that have forwarded one of ``job_types``. Call ``send_lock_outcomes()`` first."""
    if rows := sorted((each.job_id, each.lease_token) for each in results if each.next_state is JobState.COMPLETED):
        ids, tokens = map(array_of_integers, zip(*rows, strict=True))
        gateway.send("empty_forwarding_jobs", {"ids": ids, "tokens": tokens, "job_types": array_of_texts(job_types)})


def read_ack_report(*cursors: psycopg.Cursor[Any]) -> AckReport:
    return read_acknowledged(*cursors)[0]


def read_acknowledged(*cursors: psycopg.Cursor[Any]) -> tuple[AckReport, frozenset[int]]:
    """Return the report, and the IDs of the jobs that were cancelled on request."""
    rows = [row for cursor in cursors for row in cursor.fetchall()]
    busy, stale, cancelled = (
        frozenset(job_id for job_id, status in rows if status == wanted) for wanted in ("busy", "stale", "cancelled")
    )
    return AckReport(busy, stale), cancelled


def acknowledge_jobs(
    gateway: Gateway, results: Sequence[AttemptResult], *, only_expired: bool = False, spared: Collection[int] = ()
) -> AckReport:
    """Record results: write the history and statistics, and archive or requeue each job.

    Args:
        results: At least one, and at most one per job.
        only_expired: Skip the jobs whose lease hasn't expired. This is checked under the row lock.
        spared: The IDs of lost jobs that keep their attempt and their place in the queue.

    Returns:
        The jobs that weren't acknowledged. A ``busy`` job is locked and can be retried. A ``stale`` job's claim has
        ended.

    Raises:
        psycopg.DataError: A result contains data that PostgreSQL can't store. Nothing was recorded.
    """
    results = storable_results(gateway.connection, results)
    return read_ack_report(send_acknowledge_jobs(gateway, results, only_expired=only_expired, spared=spared))


def _encode_errors(errors: Sequence[ErrorRecord | None]) -> list[str | None]:
    return [_encode_error(error) if error else None for error in _unless_null(errors)]


def _encode_error(error: ErrorRecord) -> str:
    return json.dumps(
        {
            "class": error.error_class,
            "message": error.message,
            "traceback": error.traceback,
            "fingerprint": error.fingerprint,
        },
        ensure_ascii=False,
    )
