"""What a retry policy will do, in numbers and in words. For people who choose one, the commands and the screens."""

import math
from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.domain.durations import describe_seconds
from django_pgbroker.domain.errors import ConfigurationError, show_value
from django_pgbroker.domain.failures.backoff import Constant, Decorrelated, Delays, Exponential, Linear, RetryPolicy
from django_pgbroker.domain.failures.error_classes import spell_error_name
from django_pgbroker.domain.failures.retry_by_error import ByError, Computed, Substitute, read_policy, wait_after

MOST_PREVIEWED = 1000

_ALMOST_ONE = math.nextafter(1.0, 0.0)


class DelayBounds(NamedTuple):
    """The shortest and the longest wait after one attempt."""

    attempt: int
    least_seconds: float
    most_seconds: float


def preview_delays(policy: object, attempts: int) -> list[DelayBounds]:
    """How long jobs wait after each of the first ``attempts`` attempts.

    Args:
        policy: as for ``@job(retry=…)``; one that looks at the error answers as after a time-out.
        attempts: 1 to 1,000.

    Raises:
        ConfigurationError: it is no policy, or ``attempts`` is out of bounds.
    """
    if type(attempts) is not int or not 1 <= attempts <= MOST_PREVIEWED:
        raise ConfigurationError(
            f"attempts must be a whole number from 1 to {MOST_PREVIEWED:,}, not {show_value(attempts)}"
        )
    return list_delays(read_policy(policy), range(1, attempts + 1))


def list_delays(policy: RetryPolicy, attempts: Iterable[int]) -> list[DelayBounds]:
    """As ``preview_delays``, for attempts of the caller's choice."""
    return [
        DelayBounds(
            attempt,
            wait_after(policy, attempt, lambda: 0.0).seconds,
            wait_after(policy, attempt, lambda: _ALMOST_ONE).seconds,
        )
        for attempt in attempts
    ]


def describe_policy(policy: RetryPolicy) -> str:
    """A policy in words."""
    match policy:
        case ByError():
            rules = [f"{spell_error_name(name)}: {describe_policy(each)}" for name, each in policy.policies.items()]
            return "; ".join([*rules, f"else {describe_policy(policy.default)}"])
        case Computed():
            return f"as {getattr(policy.function, '__qualname__', type(policy.function).__qualname__)}() says"
        case Substitute():
            return f"{describe_policy(policy.policy)} ({policy.fault})"
    return _describe_plain(policy)


def _describe_plain(policy: RetryPolicy) -> str:
    match policy:
        case Exponential():
            growth = "doubling" if policy.factor == 2 else f"times {policy.factor:g}"
            spread = ", full jitter" if policy.jitter else ""
            return f"{growth} from {_span(policy.base_seconds)}, {_span(policy.cap_seconds)} at most{spread}"
        case Decorrelated():
            return f"by chance from {_span(policy.base_seconds)}, {_span(policy.cap_seconds)} at most"
        case Constant():
            return f"{_span(policy.seconds)}{_jitter(policy.jitter)}"
        case Linear():
            step, cap = _span(policy.step_seconds), _span(policy.cap_seconds)
            return f"{step} more each time, {cap} at most{_jitter(policy.jitter)}"
        case Delays():
            return f"{', '.join(map(_span, policy.seconds))}, then the last again{_jitter(policy.jitter)}"
    return f"as {type(policy).__qualname__} says"


def describe_delays(delays: Iterable[DelayBounds]) -> str:
    """Waits in one line: ``attempt 1: up to 1.0 s, attempt 2: 5.0 s to 6.0 s``."""
    return ", ".join(f"attempt {each.attempt}: {_describe_bounds(each)}" for each in delays)


def _describe_bounds(bounds: DelayBounds) -> str:
    least, most = _span(bounds.least_seconds), _span(bounds.most_seconds)
    if least == most:
        return most
    return f"up to {most}" if bounds.least_seconds == 0 else f"{least} to {most}"


def _span(seconds: float) -> str:
    return "0 s" if seconds == 0 else describe_seconds(round(seconds, 3))


def _jitter(jitter: float) -> str:
    return f", up to {jitter:.0%} more" if jitter else ""
