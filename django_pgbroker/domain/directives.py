"""What a handler raises to decide the fate of its own job."""

from datetime import UTC, datetime, timedelta
from typing import TypeGuard

from django_pgbroker.domain.errors import show_value

_SHORTEST_SNOOZE_SECONDS = 1


class Directive(Exception):
    """Base of what a handler raises to decide the fate of its own job.

    Raised ``from`` an exception, those that are failures keep its traceback in the history.
    """

    def __init__(self, reason: object = "") -> None:
        super().__init__(reason)
        self.reason = reason


class Retry(Directive):
    """Count this attempt as failed and try again after a delay of the handler's choice.

    Args:
        after: how long to wait, seconds (0 or more) or a timedelta; None leaves it to the retry policy.
        reason: kept in the history.

    Raises:
        ValueError: ``after`` is no such wait; raised in the handler, it is an ordinary failure.
    """

    def __init__(self, after: float | timedelta | None = None, reason: object = "") -> None:
        super().__init__(reason)
        if after is not None and not _is_wait(after, 0):
            raise ValueError(
                f"Retry(after={show_value(after)}): give a number of seconds, 0 or more, a timedelta, or None"
            )
        self.after = after


class Snooze(Directive):
    """Put the job off without counting an attempt; how often is bounded by ``max_snoozes``.

    Args:
        seconds: how long to wait, a second or more, or a timedelta.
        reason: kept in the history.
        until: or the moment to wait for, an aware datetime; one that has passed means a second.

    Raises:
        ValueError: there is no such wait, or both are given; raised in the handler, it is an ordinary failure.
    """

    def __init__(
        self, seconds: float | timedelta | None = None, reason: object = "", *, until: datetime | None = None
    ) -> None:
        super().__init__(reason)
        if isinstance(seconds, datetime):
            raise ValueError("Snooze: a datetime is a moment, not a wait; write Snooze(until=...)")
        if until is not None:
            if seconds is not None:
                raise ValueError("Snooze: give a number of seconds or until, not both")
            seconds = _read_until(until)
        if not _is_wait(seconds, _SHORTEST_SNOOZE_SECONDS):
            raise ValueError(f"Snooze({show_value(seconds)}): give a number of seconds, 1 or more, or a timedelta")
        self.seconds = seconds


class Cancel(Directive):
    """End the job as cancelled: it is neither done nor worth another attempt.

    Args:
        reason: kept in the history.
    """


class Discard(Directive):
    """End the job as failed for good: a dead letter at once, whatever attempts are left; it can be redriven.

    Args:
        reason: kept in the history.
    """


def _is_wait(value: object, least_seconds: float) -> TypeGuard[float | timedelta]:
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    return isinstance(seconds, int | float) and not isinstance(seconds, bool) and seconds >= least_seconds


def _read_until(until: object) -> float:
    if not isinstance(until, datetime) or until.utcoffset() is None:
        raise ValueError(f"Snooze(until={show_value(until)}): give an aware datetime, such as timezone.now() + ...")
    return max((until - datetime.now(UTC)).total_seconds(), _SHORTEST_SNOOZE_SECONDS)
