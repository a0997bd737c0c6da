"""How long a failed job waits before its next attempt. Used by job types and by the worker's verdicts."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Protocol, runtime_checkable

from django_pgbroker.domain.errors import ConfigurationError, show_value

LONGEST_DELAY_SECONDS = 365 * 24 * 3600.0
LONGEST_CAP_SECONDS = 256.0
MOST_DELAYS = 100

#: Draws of a decorrelated chain: after so many tripled steps it has long forgotten where it began.
_MOST_DRAWS = 64


@runtime_checkable
class RetryPolicy(Protocol):
    """Anything that says how long to wait after a failed attempt."""

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Seconds to wait after ``attempt`` (1 is the first) failed; ``random()`` answers a number in [0, 1)."""
        ...


@dataclass(frozen=True)
class Exponential:
    """Waits that double, up to a cap, spread by full jitter.

    The longest wait after attempt n is ``min(cap_seconds, base_seconds * factor ** (n - 1))``. With ``jitter`` the wait
    is drawn evenly from zero to that bound ("full jitter" in the AWS Architecture Blog's "Exponential Backoff And
    Jitter"), so it may be close to zero; without it the wait is the bound itself.

    Args:
        base_seconds: the longest wait after the first attempt.
        factor: how much the bound grows with each attempt, 1 or more.
        cap_seconds: the bound never exceeds this.
        jitter: whether to spread the waits.

    Raises:
        ConfigurationError: a number that is negative, not finite, or makes no sense.
    """

    base_seconds: float = 1.0
    factor: float = 2.0
    cap_seconds: float = LONGEST_CAP_SECONDS
    jitter: bool = True

    def __post_init__(self) -> None:
        _check_seconds("Exponential.base_seconds", self.base_seconds)
        _check_seconds("Exponential.cap_seconds", self.cap_seconds)
        if not _is_number(self.factor) or not 1 <= self.factor <= 1000:
            raise ConfigurationError(f"Exponential.factor must be from 1 to 1000, not {show_value(self.factor)}")
        if self.jitter not in (True, False):
            raise ConfigurationError(f"Exponential.jitter must be True or False, not {show_value(self.jitter)}")
        object.__setattr__(self, "jitter", bool(self.jitter))  # 0 switches it off, as in the other policies
        _check_below_cap("Exponential.base_seconds", self.base_seconds, self.cap_seconds)

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Seconds to wait after ``attempt`` failed; right for any attempt, however large."""
        bound = self._bound_seconds(max(attempt, 1) - 1)
        return bound * random() if self.jitter else bound

    def _bound_seconds(self, exponent: int) -> float:
        if self.base_seconds == 0:
            return 0.0
        try:
            return float(min(self.cap_seconds, self.base_seconds * float(self.factor) ** exponent))
        except OverflowError:
            # near attempt 1,024 the power leaves what a float can hold
            return float(self.cap_seconds)


@dataclass(frozen=True)
class Decorrelated:
    """Waits that grow by chance: each is drawn evenly from the base to three times the one before.

    This is "decorrelated jitter" of the AWS Architecture Blog's "Exponential Backoff And Jitter". The wait before is
    not stored, so the chain is drawn anew from its beginning: the waits of an attempt are spread in the same way.

    Args:
        base_seconds: no wait is shorter.
        cap_seconds: no wait is longer.

    Raises:
        ConfigurationError: a number that is negative, not finite, or makes no sense.
    """

    base_seconds: float = 1.0
    cap_seconds: float = LONGEST_CAP_SECONDS

    def __post_init__(self) -> None:
        _check_seconds("Decorrelated.base_seconds", self.base_seconds)
        _check_seconds("Decorrelated.cap_seconds", self.cap_seconds)
        _check_below_cap("Decorrelated.base_seconds", self.base_seconds, self.cap_seconds)

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Seconds to wait after ``attempt`` failed; right for any attempt, however large."""
        base = wait = float(self.base_seconds)
        for _ in range(min(max(attempt, 1), _MOST_DRAWS)):
            wait = min(float(self.cap_seconds), base + (3 * wait - base) * random())
        return wait


@dataclass(frozen=True)
class Constant:
    """The same wait after every attempt, spread upwards.

    Args:
        seconds: the shortest wait.
        jitter: waits are drawn evenly from ``seconds`` to ``seconds * (1 + jitter)``; from 0 (none) to 1.

    Raises:
        ConfigurationError: a number that is negative or not finite.
    """

    seconds: float
    jitter: float = 0.2

    def __post_init__(self) -> None:
        _check_seconds("Constant.seconds", self.seconds)
        _check_jitter("Constant.jitter", self.jitter)

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Seconds to wait after ``attempt`` failed."""
        return _spread(self.seconds, self.jitter, LONGEST_DELAY_SECONDS, random)


@dataclass(frozen=True)
class Linear:
    """Waits that grow by the same step with every attempt, up to a cap, spread upwards.

    Args:
        step_seconds: the shortest wait after the first attempt; after attempt n it is n times as long.
        cap_seconds: no wait is longer.
        jitter: as in ``Constant``; where that would exceed the cap, waits are drawn from ``cap / (1 + jitter)`` to it.

    Raises:
        ConfigurationError: a number that is negative, not finite, or makes no sense.
    """

    step_seconds: float
    cap_seconds: float = LONGEST_CAP_SECONDS
    jitter: float = 0.2

    def __post_init__(self) -> None:
        _check_seconds("Linear.step_seconds", self.step_seconds)
        _check_seconds("Linear.cap_seconds", self.cap_seconds)
        _check_jitter("Linear.jitter", self.jitter)
        _check_below_cap("Linear.step_seconds", self.step_seconds, self.cap_seconds)

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Seconds to wait after ``attempt`` failed; right for any attempt, however large."""
        if self.step_seconds == 0:
            return 0.0
        is_capped = attempt >= self.cap_seconds / self.step_seconds
        seconds = self.cap_seconds if is_capped else self.step_seconds * max(attempt, 1)
        return _spread(seconds, self.jitter, self.cap_seconds, random)


@dataclass(frozen=True)
class Delays:
    """Waits that are written down, the last for all further attempts, spread upwards.

    Args:
        seconds: the shortest wait after the first attempt, the second, and so on; 1 to 100 of them.
        jitter: as in ``Constant``.

    Raises:
        ConfigurationError: no list, none or too many entries, or a number that is negative or not finite.
    """

    seconds: tuple[float, ...] | list[float]
    jitter: float = 0.2

    def __post_init__(self) -> None:
        if not isinstance(self.seconds, list | tuple) or not 1 <= len(self.seconds) <= MOST_DELAYS:
            raise ConfigurationError(
                f"Delays must be given a list of 1 to {MOST_DELAYS} numbers of seconds, not {show_value(self.seconds)}"
            )
        for position, seconds in enumerate(self.seconds):
            _check_seconds(f"Delays, entry {position}:", seconds)
        _check_jitter("Delays.jitter", self.jitter)
        object.__setattr__(self, "seconds", tuple(self.seconds))

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Seconds to wait after ``attempt`` failed."""
        seconds = self.seconds[min(max(attempt, 1), len(self.seconds)) - 1]
        return _spread(seconds, self.jitter, LONGEST_DELAY_SECONDS, random)


def _spread(seconds: float, jitter: float, cap: float, random: Callable[[], float]) -> float:
    """A wait from ``seconds`` upwards, so that jobs that failed together do not come back together."""
    most = min(seconds * (1 + jitter), float(cap))
    least = min(float(seconds), cap / (1 + jitter))
    return min(least + (most - least) * random(), most)


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def _check_seconds(name: str, value: object) -> None:
    if isinstance(value, timedelta):
        raise ConfigurationError(
            f"{name} must be a number of seconds, not a timedelta: write {value.total_seconds():.15g}, or append "
            ".total_seconds()"
        )
    if not _is_number(value) or not 0 <= value <= LONGEST_DELAY_SECONDS:  # type: ignore[operator]
        raise ConfigurationError(
            f"{name} must be a number of seconds from 0 to {LONGEST_DELAY_SECONDS:.0f}, not {show_value(value)}"
        )


def _check_jitter(name: str, value: object) -> None:
    if not _is_number(value) or not 0 <= value <= 1:  # type: ignore[operator]
        raise ConfigurationError(f"{name} must be a number from 0 (none) to 1, not {show_value(value)}")


def _check_below_cap(name: str, value: float, cap: float) -> None:
    if value > cap:
        raise ConfigurationError(f"{name} ({value}) exceeds cap_seconds ({cap})")
