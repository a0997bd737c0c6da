"""Adapt the text that a job reports to a database whose encoding is not UTF8."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import psycopg
from psycopg.pq import TransactionStatus

from django_pgbroker.domain.records import AttemptResult


def can_store(connection: psycopg.Connection[Any], texts: Iterable[str | None]) -> bool:
    """Ask the server whether its encoding has every character. Don't call this in the middle of a pipeline."""
    if connection.pgconn.parameter_status(b"server_encoding") == b"UTF8":
        return True
    characters = " ".join({each for text in texts if text and not text.isascii() for each in text})
    # In a failed transaction there can be no savepoint, and the caller's statement fails anyway.
    if characters and connection.info.transaction_status != TransactionStatus.INERROR:
        try:
            with connection.transaction():
                psycopg.Cursor(connection).execute("select length(%s::text)", [characters], prepare=False)
        except psycopg.DataError:
            return False
    return True


def choose_escape(connection: psycopg.Connection[Any], texts: Iterable[str | None]) -> Callable[[str], str]:
    """Return a function that makes these texts storable. Only use it for display text."""
    return str if can_store(connection, texts) else _escape


def storable_results(connection: psycopg.Connection[Any], results: Sequence[AttemptResult]) -> Sequence[AttemptResult]:
    """Escape errors and reasons. A return value that can't be stored is dropped instead, with a reason."""
    if can_store(connection, (text for each in results for text in (each.result, each.reason, *_read_error(each)))):
        return results
    return [_adapt(connection, each) for each in results]


def _adapt(connection: psycopg.Connection[Any], result: AttemptResult) -> AttemptResult:
    if not can_store(connection, [result.result]):
        reason = "result not stored: it contains characters that the database's encoding does not support"
        result = result._replace(result=None, reason=reason)
    escape = choose_escape(connection, [result.reason, *_read_error(result)])
    if error := result.error:
        texts: dict[str, Any] = {name: escape(text) for name, text in error._asdict().items() if isinstance(text, str)}
        result = result._replace(error=error._replace(**texts))
    return result._replace(reason=result.reason and escape(result.reason))


def _read_error(result: AttemptResult) -> Iterable[str]:
    return (each for each in result.error or () if isinstance(each, str))


def _escape(text: str) -> str:
    return text.encode("ascii", "backslashreplace").decode()
