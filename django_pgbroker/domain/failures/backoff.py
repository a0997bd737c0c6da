"""Retry policies, which give the delay before a failed job's next attempt."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Protocol, runtime_checkable

from django_pgbroker.domain.errors import ConfigurationError, show_value
from django_pgbroker.domain.validation import make_fields_plain, plain

MAX_DELAY_SECONDS = 365 * 24 * 3600.0
MAX_CAP_SECONDS = 256.0
MAX_DELAYS = 100

#: The maximum number of steps that ``Decorrelated`` simulates. More steps would not change the distribution.
_MAX_DRAWS = 64


@runtime_checkable
class RetryPolicy(Protocol):
    """The interface of a retry policy. Implement `delay_seconds()` to write your own."""

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Return the number of seconds to wait before the next attempt.

        Args:
            attempt: The number of the attempt that failed, starting at 1.
            random: A function that returns a random number from 0 up to, but not including, 1. Use it for jitter.
        """
        ...


@dataclass(frozen=True)
class Exponential:
    """Retry with exponential backoff.

    The maximum delay after attempt `n` is `min(cap_seconds, base_seconds * factor ** (n - 1))`.

    Attributes:
        base_seconds: The maximum delay after the first attempt.
        factor: The multiplier applied after each attempt, from 1 to 1,000.
        cap_seconds: The upper limit for any delay.
        jitter: If `True`, each delay is a random value between zero and the maximum ("full jitter" in the AWS
            Architecture Blog's "Exponential Backoff And Jitter"). If `False`, each delay is the maximum.

    Raises:
        ConfigurationError: A value is out of range.

    Examples:
        ```python
        @job("shop.charge", max_attempts=8, retry=Exponential(base_seconds=5, cap_seconds=600))
        def charge(order_id: int): ...
        ```
    """

    base_seconds: float = 1.0
    factor: float = 2.0
    cap_seconds: float = MAX_CAP_SECONDS
    jitter: bool = True

    def __post_init__(self) -> None:
        make_fields_plain(self)
        _check_seconds("Exponential.base_seconds", self.base_seconds)
        _check_seconds("Exponential.cap_seconds", self.cap_seconds)
        if not _is_number(self.factor) or not 1 <= self.factor <= 1000:
            raise ConfigurationError(
                f"Exponential.factor must be a number between 1 and 1,000, got {show_value(self.factor)}."
            )
        if self.jitter not in (True, False):
            raise ConfigurationError(f"Exponential.jitter must be True or False, got {show_value(self.jitter)}.")
        object.__setattr__(self, "jitter", bool(self.jitter))  # 0 disables it, as in the other policies.
        _check_below_cap("Exponential.base_seconds", self.base_seconds, self.cap_seconds)

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Return the number of seconds to wait after the given attempt fails."""
        bound = self._bound_seconds(max(attempt, 1) - 1)
        return bound * random() if self.jitter else bound

    def _bound_seconds(self, exponent: int) -> float:
        if self.base_seconds == 0:
            return 0.0
        try:
            return float(min(self.cap_seconds, self.base_seconds * float(self.factor) ** exponent))
        except OverflowError:
            # The power overflows a float near attempt 1,024.
            return float(self.cap_seconds)


@dataclass(frozen=True)
class Decorrelated:
    """Retry after a random delay between `base_seconds` and three times the previous delay.

    This is "decorrelated jitter" in the AWS Architecture Blog's "Exponential Backoff And Jitter". The previous delay is
    simulated rather than stored, which gives each attempt the same distribution of delays.

    Attributes:
        base_seconds: The minimum delay.
        cap_seconds: The maximum delay.

    Raises:
        ConfigurationError: A value is out of range.
    """

    base_seconds: float = 1.0
    cap_seconds: float = MAX_CAP_SECONDS

    def __post_init__(self) -> None:
        make_fields_plain(self)
        _check_seconds("Decorrelated.base_seconds", self.base_seconds)
        _check_seconds("Decorrelated.cap_seconds", self.cap_seconds)
        _check_below_cap("Decorrelated.base_seconds", self.base_seconds, self.cap_seconds)

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Return the number of seconds to wait after the given attempt fails."""
        base = wait = float(self.base_seconds)
        for _ in range(min(max(attempt, 1), _MAX_DRAWS)):
            wait = min(float(self.cap_seconds), base + (3 * wait - base) * random())
        return wait


@dataclass(frozen=True)
class Constant:
    """Retry after the same delay every time.

    Attributes:
        seconds: The minimum delay.
        jitter: A fraction from 0 to 1. Each delay is a random value between `seconds` and `seconds * (1 + jitter)`.

    Raises:
        ConfigurationError: A value is out of range.
    """

    seconds: float
    jitter: float = 0.2

    def __post_init__(self) -> None:
        make_fields_plain(self)
        _check_seconds("Constant.seconds", self.seconds)
        _check_jitter("Constant.jitter", self.jitter)

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Return the number of seconds to wait after the given attempt fails."""
        return _add_jitter(self.seconds, self.jitter, MAX_DELAY_SECONDS, random)


@dataclass(frozen=True)
class Linear:
    """Retry after a delay that grows by a fixed step with each attempt.

    Attributes:
        step_seconds: The step. The minimum delay after attempt `n` is `n * step_seconds`.
        cap_seconds: The maximum delay.
        jitter: The largest fraction added to each delay at random, from 0 to 1. At the cap, delays range from
            `cap_seconds / (1 + jitter)` to `cap_seconds`.

    Raises:
        ConfigurationError: A value is out of range.
    """

    step_seconds: float
    cap_seconds: float = MAX_CAP_SECONDS
    jitter: float = 0.2

    def __post_init__(self) -> None:
        make_fields_plain(self)
        _check_seconds("Linear.step_seconds", self.step_seconds)
        _check_seconds("Linear.cap_seconds", self.cap_seconds)
        _check_jitter("Linear.jitter", self.jitter)
        _check_below_cap("Linear.step_seconds", self.step_seconds, self.cap_seconds)

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Return the number of seconds to wait after the given attempt fails."""
        if self.step_seconds == 0:
            return 0.0
        is_capped = attempt >= self.cap_seconds / self.step_seconds
        seconds = self.cap_seconds if is_capped else self.step_seconds * max(attempt, 1)
        return _add_jitter(seconds, self.jitter, self.cap_seconds, random)


@dataclass(frozen=True)
class Delays:
    """Retry after the delays in a list, such as `Delays([5, 30, 300])`.

    Attributes:
        seconds: The minimum delay after each attempt, 1 to 100 entries. The last one is used for all later attempts.
        jitter: The largest fraction added to each delay at random, from 0 to 1.

    Raises:
        ConfigurationError: The list is empty or too long, or a value is out of range.
    """

    seconds: tuple[float, ...] | list[float]
    jitter: float = 0.2

    def __post_init__(self) -> None:
        make_fields_plain(self)
        if not isinstance(self.seconds, list | tuple) or not 1 <= len(self.seconds) <= MAX_DELAYS:
            raise ConfigurationError(
                f"Delays requires a list of 1 to {MAX_DELAYS} delays in seconds, got {show_value(self.seconds)}."
            )
        for position, seconds in enumerate(self.seconds):
            _check_seconds(f"Delays.seconds[{position}]", seconds)
        _check_jitter("Delays.jitter", self.jitter)
        object.__setattr__(self, "seconds", tuple(map(plain, self.seconds)))

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Return the number of seconds to wait after the given attempt fails."""
        seconds = self.seconds[min(max(attempt, 1), len(self.seconds)) - 1]
        return _add_jitter(seconds, self.jitter, MAX_DELAY_SECONDS, random)


def _add_jitter(seconds: float, jitter: float, cap: float, random: Callable[[], float]) -> float:
    """Add jitter to a delay, so that jobs that failed together are not retried together."""
    high = min(seconds * (1 + jitter), float(cap))
    low = min(float(seconds), cap / (1 + jitter))
    return min(low + (high - low) * random(), high)


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def _check_seconds(name: str, value: object) -> None:
    if isinstance(value, timedelta):
        raise ConfigurationError(
            f"{name} must be a number of seconds, got a timedelta. Use {value.total_seconds():.15g} or call "
            ".total_seconds()."
        )
    if not _is_number(value) or not 0 <= value <= MAX_DELAY_SECONDS:  # type: ignore[operator]
        raise ConfigurationError(
            f"{name} must be between 0 and {MAX_DELAY_SECONDS:,.0f} seconds, got {show_value(value)}."
        )


def _check_jitter(name: str, value: object) -> None:
    if not _is_number(value) or not 0 <= value <= 1:  # type: ignore[operator]
        raise ConfigurationError(f"{name} must be a number between 0 and 1, got {show_value(value)}.")


def _check_below_cap(name: str, value: float, cap: float) -> None:
    if value > cap:
        raise ConfigurationError(f"{name} ({value}) must not exceed cap_seconds ({cap}).")


DEFAULT_ATTEMPTS = 10

#: Jitter only lengthens these, so the last attempt comes at least an hour after the first. The seventh comes just after
#: ``FAILING_FOR``, and raises the alert.
DEFAULT_POLICY = Delays((1, 2, 8, 20, 60, 150, 480, 1080, 1800))

#: How many of the default attempts may end in a timeout or a crash. Each of them takes a slot or a process away.
DEFAULT_TIMEOUTS_AND_CRASHES = 3


def cap_default_policy(seconds: float) -> Delays:
    """Return the default policy with its delays shortened to at most ``seconds``, before jitter."""
    return Delays([min(each, seconds) for each in DEFAULT_POLICY.seconds])
