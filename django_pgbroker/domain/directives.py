"""Exceptions that a handler raises to retry, snooze, cancel or discard its own job."""

import math
from datetime import datetime, timedelta
from typing import TypeGuard

from django_pgbroker.domain.errors import show_value
from django_pgbroker.domain.validation import ProjectTime, plain

_MIN_SNOOZE_SECONDS = 1

#: The longest delay that a handler can request. No backoff is longer, and adding it to a date can't overflow.
_MAX_WAIT_SECONDS = 366 * 86_400.0


class Directive(Exception):
    """Base class for exceptions that a handler raises or returns to choose its job's outcome.

    Use `raise Retry(...) from error` or `raise Discard(...) from error` to record the original traceback.
    """

    def __init__(self, reason: object = "") -> None:
        self.reason: object = plain(reason)
        super().__init__(self.reason)


class Retry(Directive):
    """Fail this attempt and retry the job. The attempt counts toward `max_attempts`.

    Args:
        after: The delay, in seconds or as a `timedelta`. Defaults to the delay of the retry policy.
        reason: A note for the job's history.

    Raises:
        ValueError: `after` is not a non-negative duration.

    Examples:
        ```python
        if response.status_code == 429:
            raise Retry(after=30, reason="rate limited")
        ```
    """

    def __init__(self, after: float | timedelta | None = None, reason: object = "") -> None:
        super().__init__(reason)
        if after is not None and not _is_valid_delay(after, 0):
            raise ValueError(
                "Retry(after=...) must be a non-negative number of seconds, a timedelta or None, got "
                f"{show_value(after)}."
            )
        self.after = after


class RetryOfCause(Retry):
    """A retry that is recorded as its ``__cause__``, because the last attempt raises that error itself."""


class Snooze(Directive):
    """Run the job again later without counting an attempt, up to `max_snoozes` times.

    Args:
        seconds: The delay, in seconds or as a `timedelta`. At least 1 second.
        reason: A note for the job's history.
        until: A datetime to use instead of `seconds`. A time in the past means a delay of 1 second.

    Raises:
        ValueError: The delay is invalid, or both `seconds` and `until` are given.

    Examples:
        ```python
        if not export.is_ready():
            raise Snooze(60)
        ```
    """

    def __init__(
        self, seconds: float | timedelta | None = None, reason: object = "", *, until: datetime | None = None
    ) -> None:
        super().__init__(reason)
        if isinstance(seconds, datetime):
            raise ValueError("Snooze() takes a duration, not a datetime. Use Snooze(until=...).")
        if until is not None:
            if seconds is not None:
                raise ValueError("Snooze() accepts either seconds or until, not both.")
            seconds = _read_until(until)
        if not _is_valid_delay(seconds, _MIN_SNOOZE_SECONDS):
            raise ValueError(
                f"Snooze() requires a number of seconds or a timedelta of at least 1 second, got {show_value(seconds)}."
            )
        self.seconds = seconds


class Cancel(Directive):
    """Cancel the job because it is no longer needed. It is not retried.

    Args:
        reason (object): A note for the job's history.
    """


class Discard(Directive):
    """Make the job a dead letter immediately, even if it has attempts left. You can redrive it later.

    Args:
        reason (object): A note for the job's history.
    """


class TransactionEnded(Discard):
    """An atomic handler committed, rolled back or closed the job's connection. A retry could repeat its writes."""

    def __init__(self) -> None:
        super().__init__(
            "The handler of an atomic job ended its transaction, so some of its writes may be committed. Remove the "
            "COMMIT, ROLLBACK or connection.close(), or remove atomic=True. Check the data before you redrive the job."
        )


def as_delay_seconds(value: object) -> float:
    """Convert any value from a handler to a delay that the database can add to a date."""
    try:
        seconds = float(value.total_seconds() if isinstance(value, timedelta) else value)  # type: ignore[arg-type]
    except OverflowError:
        return _MAX_WAIT_SECONDS
    except (TypeError, ValueError):
        return 0.0
    return 0.0 if math.isnan(seconds) else min(max(seconds, 0.0), _MAX_WAIT_SECONDS)


def _is_valid_delay(value: object, min_seconds: float) -> TypeGuard[float | timedelta]:
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    return isinstance(seconds, int | float) and not isinstance(seconds, bool) and seconds >= min_seconds


def _read_until(until: object) -> float:
    if not isinstance(until, datetime) or ProjectTime.localize(until).utcoffset() is None:
        raise ValueError(f"Snooze(until=...) must be an aware datetime, got {show_value(until)}.")
    return max((ProjectTime.localize(until) - ProjectTime.now()).total_seconds(), _MIN_SNOOZE_SECONDS)
