"""Honour the ``Retry-After`` delay that a server requested, by finding it in the client's exception."""

import math
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from itertools import islice
from typing import Any

from django_pgbroker.domain.errors import QuotaExceeded
from django_pgbroker.domain.failures.backoff import MAX_DELAY_SECONDS

_HEADER = "Retry-After"
_MAX_TEXT_LENGTH = 100
_MAX_CHAIN_LENGTH = 10

#: The largest fraction added to the requested delay, so that jobs that failed together are not retried together.
_JITTER = 0.1

#: One wrong header must not stop a whole limit for longer.
_MAX_PAUSE_SECONDS = 3600.0


def apply_retry_after(seconds: float, error: BaseException, draw: Callable[[], float]) -> float:
    """Extend a retry delay to the one that the server requested, plus up to 10% jitter and at most a year."""
    requested = find_retry_after(error)
    if requested is None or requested <= 0:
        return seconds
    return max(seconds, min(requested * (1 + _JITTER * draw()), MAX_DELAY_SECONDS))


def find_pause(error: BaseException) -> float:
    """Return how long an error pauses the limits and breakers with ``pause_on_retry_after``, or 0.

    A tenant's own enqueue quota says nothing about the service that they guard.
    """
    seconds = find_retry_after(error)
    if not seconds or any(isinstance(each, QuotaExceeded) for each in _chain(error)):
        return 0.0
    return min(seconds, _MAX_PAUSE_SECONDS)


def find_retry_after(error: BaseException) -> float | None:
    """Return the delay in seconds that an exception or one of its causes requests, or ``None``.

    Read the attribute ``retry_after`` (a number, a numeric string or a timedelta), then the ``Retry-After`` header of
    the exception's ``response`` or of the exception itself (seconds or a date, RFC 9110, 10.2.3). Invalid values are
    ignored.
    """
    for each in _chain(error):
        for read in (_read_attribute, _read_response, _read_headers):
            with suppress(BaseException):  # An attribute may be a property that raises.
                if (seconds := read(each)) is not None:
                    return seconds
    return None


def _chain(error: BaseException) -> Iterator[BaseException]:
    """Yield the exception and its causes. A cause can be an exception group, whose errors then follow it."""
    chain = [error]
    for each in islice(chain, _MAX_CHAIN_LENGTH):
        yield each
        if isinstance(each, BaseExceptionGroup):
            chain += each.exceptions[:_MAX_CHAIN_LENGTH]
        if isinstance(each.__cause__, BaseException):
            chain.append(each.__cause__)


def _read_attribute(error: BaseException) -> float | None:
    return _read_seconds(getattr(error, "retry_after", None))


def _read_response(error: BaseException) -> float | None:
    return _read_headers(getattr(error, "response", None))


def _read_headers(holder: object) -> float | None:
    headers: Any = getattr(holder, "headers", None)
    if not hasattr(headers, "get"):
        return None
    value = headers.get(_HEADER)
    if value is None:  # A plain dict is case-sensitive.
        value = headers.get(_HEADER.lower())
    seconds = _read_seconds(value)
    return _read_date(value) if seconds is None else seconds


def _read_seconds(value: object) -> float | None:
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if isinstance(value, str):
        value = float(value) if len(value) <= _MAX_TEXT_LENGTH and _is_plain_number(value) else None
    if not isinstance(value, int | float) or isinstance(value, bool):
        return None
    seconds = float(value)
    return min(seconds, MAX_DELAY_SECONDS) if math.isfinite(seconds) and seconds >= 0 else None


def _is_plain_number(text: str) -> bool:
    return text.isascii() and text.strip().replace(".", "", 1).isdigit()


def _read_date(value: object) -> float | None:
    if not isinstance(value, str) or len(value) > _MAX_TEXT_LENGTH:
        return None
    retry_at = parsedate_to_datetime(value)
    if retry_at.tzinfo is None:
        retry_at = retry_at.replace(tzinfo=UTC)
    return _read_seconds((retry_at - datetime.now(UTC)).total_seconds())
