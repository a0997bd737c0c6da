"""Preview the delays of a retry policy, and describe it in English."""

import math
from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.domain.errors import ConfigurationError, show_value
from django_pgbroker.domain.failures.backoff import Constant, Decorrelated, Delays, Exponential, Linear, RetryPolicy
from django_pgbroker.domain.failures.classification import dotted_error_name
from django_pgbroker.domain.failures.retry_by_error import ByError, Computed, FallbackPolicy, read_policy, wait_after
from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.domain.validation import plain

MAX_PREVIEWED = 1000

_ALMOST_ONE = math.nextafter(1.0, 0.0)


class DelayBounds(NamedTuple):
    """The range of retry delays after one attempt, as returned by `preview_delays()`.

    Attributes:
        attempt: The number of the failed attempt, starting at 1.
        min_seconds: The minimum delay.
        max_seconds: The maximum delay.
    """

    attempt: int
    min_seconds: float
    max_seconds: float


def preview_delays(policy: object, attempts: int) -> list[DelayBounds]:
    """Return the range of delays that a retry policy gives after each attempt.

    Args:
        policy: Any value accepted by `@job(retry=...)`. A policy that depends on the exception is evaluated without
            one, as after a timeout.
        attempts: The number of attempts to preview, from 1 to 1,000.

    Raises:
        ConfigurationError: The policy is invalid or `attempts` is out of range.
    """
    attempts = plain(attempts)
    if type(attempts) is not int or not 1 <= attempts <= MAX_PREVIEWED:
        raise ConfigurationError(
            f"attempts must be an integer between 1 and {MAX_PREVIEWED:,}, got {show_value(attempts)}."
        )
    return list_delays(read_policy(policy), range(1, attempts + 1))


def list_delays(policy: RetryPolicy, attempts: Iterable[int]) -> list[DelayBounds]:
    """Like ``preview_delays()``, for specific attempt numbers."""
    return [
        DelayBounds(
            attempt,
            wait_after(policy, attempt, lambda: 0.0).seconds,
            wait_after(policy, attempt, lambda: _ALMOST_ONE).seconds,
        )
        for attempt in attempts
    ]


def describe_policy(policy: RetryPolicy) -> str:
    match policy:
        case ByError():
            rules = [f"{dotted_error_name(name)}: {describe_policy(each)}" for name, each in policy.policies.items()]
            return "; ".join([*rules, f"otherwise {describe_policy(policy.default)}"])
        case Computed():
            return f"computed by {getattr(policy.function, '__qualname__', type(policy.function).__qualname__)}()"
        case FallbackPolicy():
            return f"{describe_policy(policy.policy)} ({policy.fault})"
    return _describe_plain(policy)


def _describe_plain(policy: RetryPolicy) -> str:
    match policy:
        case Exponential():
            growth = "exponential" if policy.factor == 2 else f"exponential (factor {policy.factor:g})"
            spread = ", full jitter" if policy.jitter else ""
            return f"{growth} from {_duration(policy.base_seconds)} up to {_duration(policy.cap_seconds)}{spread}"
        case Decorrelated():
            return f"decorrelated jitter from {_duration(policy.base_seconds)} up to {_duration(policy.cap_seconds)}"
        case Constant():
            return f"{_duration(policy.seconds)}{_jitter(policy.jitter)}"
        case Linear():
            step, cap = _duration(policy.step_seconds), _duration(policy.cap_seconds)
            return f"linear in steps of {step} up to {cap}{_jitter(policy.jitter)}"
        case Delays():
            return f"{', '.join(map(_duration, policy.seconds))} (last delay repeats){_jitter(policy.jitter)}"
    return f"computed by {type(policy).__qualname__}"


def describe_delays(delays: Iterable[DelayBounds]) -> str:
    """Format delays on one line: ``attempt 1: up to 1.0 s, attempt 2: 5.0 s to 6.0 s``."""
    return ", ".join(f"attempt {each.attempt}: {_describe_bounds(each)}" for each in delays)


def _describe_bounds(bounds: DelayBounds) -> str:
    low, high = _duration(bounds.min_seconds), _duration(bounds.max_seconds)
    if low == high:
        return high
    return f"up to {high}" if bounds.min_seconds == 0 else f"{low} to {high}"


def _duration(seconds: float) -> str:
    return "0 s" if seconds == 0 else describe_seconds(round(seconds, 3))


def _jitter(jitter: float) -> str:
    return f", {jitter:.0%} jitter" if jitter else ""
