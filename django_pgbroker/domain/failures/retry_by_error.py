"""Retry policies that depend on the exception, and the evaluation of any policy."""

import inspect
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, NamedTuple

from django_pgbroker.domain.celery_hints import suggest_attempts
from django_pgbroker.domain.errors import ConfigurationError, show_value
from django_pgbroker.domain.failures.backoff import DEFAULT_POLICY, MAX_DELAY_SECONDS, Exponential, RetryPolicy
from django_pgbroker.domain.failures.classification import (
    MAX_NAMES,
    ErrorName,
    dotted_error_name,
    is_named,
    list_classes,
    name_class,
    read_error_name,
)

#: Starts the reason of a failure whose retry policy could not be evaluated.
POLICY_FAILED = "retry policy failed"

_FALLBACK = Exponential()
_MAX_DEPTH = 5


@dataclass(frozen=True)
class ByError:
    """Choose a retry policy by exception class.

    Subclasses match too. If several classes match, the most specific one is used.

    Attributes:
        policies: A dict that maps exception classes, or their dotted paths, to retry policies or functions.
        default: The policy for all other exceptions, timeouts and lost workers. Its default is the same as that of
            `DEFAULT_RETRY`.

    Raises:
        ConfigurationError: An exception class or a policy is invalid.

    Examples:
        ```python
        policy = ByError({ConnectionError: Constant(5), "requests.Timeout": Delays([30, 300])})

        @job("shop.sync_stock", retry=policy)
        def sync_stock(): ...
        ```
    """

    policies: Mapping[ErrorName, Any]
    default: RetryPolicy = DEFAULT_POLICY

    def __post_init__(self) -> None:
        if not isinstance(self.policies, Mapping) or not 1 <= len(self.policies) <= MAX_NAMES:
            raise ConfigurationError(
                f"ByError requires a dict that maps 1 to {MAX_NAMES} exception classes to retry policies, got "
                f"{show_value(self.policies)}."
            )
        read = {}
        for name, policy in self.policies.items():
            read[read_error_name("ByError", name)] = read_policy(policy, f"ByError[{dotted_error_name(name)}]")
        object.__setattr__(self, "policies", read)
        object.__setattr__(self, "default", read_policy(self.default, "ByError.default"))

    def __hash__(self) -> int:
        return hash((tuple(self.policies.items()), self.default))

    def for_error(self, error: BaseException) -> RetryPolicy:
        """Return the policy for an exception."""
        for kind in list_classes(error):
            for name, policy in self.policies.items():
                if is_named(kind, name):
                    return policy  # type: ignore[no-any-return]
        return self.default

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Return the delay of the `default` policy, for an attempt that failed without an exception."""
        return self.default.delay_seconds(attempt, random)


@dataclass(frozen=True)
class Computed:
    """A policy that calls ``function(attempt)`` or ``function(attempt, error)`` for seconds or a timedelta."""

    function: Callable[..., Any]
    error: BaseException | None = field(default=None, compare=False)
    takes_error: bool = field(init=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "takes_error", _takes_error(self.function))

    def for_error(self, error: BaseException) -> "Computed":
        """Return the policy bound to an exception."""
        return Computed(self.function, error) if self.takes_error else self

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        """Call the function. ``error`` is ``None`` after a timeout or a lost worker."""
        delay = self.function(attempt, self.error) if self.takes_error else self.function(attempt)
        return delay.total_seconds() if isinstance(delay, timedelta) else delay


def _takes_error(function: Callable[..., Any]) -> bool:
    try:
        signature = inspect.signature(function)
    except (TypeError, ValueError):
        return False
    for arguments in ((1, None), (1,)):
        try:
            signature.bind(*arguments)
        except TypeError:
            continue
        return len(arguments) == 2
    raise ConfigurationError(
        f"Retry function {getattr(function, '__qualname__', function)!s} must accept (attempt) or (attempt, error), "
        f"got {signature}."
    )


def read_policy(value: Any, place: str = "retry") -> RetryPolicy:
    """Validate a retry policy, or wrap a function in one. ``place`` names the option in the ``ConfigurationError``."""
    method = getattr(value, "delay_seconds", None)
    if not isinstance(value, type) and callable(method):
        _check_method(method, place)
        return value  # type: ignore[no-any-return]
    if callable(value) and not isinstance(value, type):
        if inspect.iscoroutinefunction(value):
            raise ConfigurationError(f"{place} cannot be an async function. Use a regular function.")
        return Computed(value)
    raise ConfigurationError(
        f"{place} must be a retry policy such as Exponential() or Delays([5, 30, 300]), a function of the attempt "
        f"number, or an object with a delay_seconds(attempt, random) method, got {show_value(value)}."
        f"{suggest_attempts(value)}"
    )


def _check_method(method: Callable[..., Any], place: str) -> None:
    try:
        inspect.signature(method).bind(1, lambda: 0.5)
    except TypeError:
        raise ConfigurationError(
            f"{place} must have a delay_seconds() method that accepts (attempt, random)."
        ) from None
    except ValueError:
        return


@dataclass(frozen=True)
class FallbackPolicy:
    """Uses ``policy`` in place of a stored policy that can't be read. ``fault`` is added to the failure's reason."""

    policy: RetryPolicy
    fault: str

    def delay_seconds(self, attempt: int, random: Callable[[], float]) -> float:
        return self.policy.delay_seconds(attempt, random)


def walk_error_policies(policy: RetryPolicy) -> Iterator[tuple[ErrorName, RetryPolicy]]:
    """Yield each exception class that a policy or its nested policies list, with the policy for that class."""
    if isinstance(policy, FallbackPolicy):
        yield from walk_error_policies(policy.policy)
    elif isinstance(policy, ByError):
        for name, nested in policy.policies.items():
            yield from walk_error_policies(nested)
            yield name, nested
        yield from walk_error_policies(policy.default)


class Wait(NamedTuple):
    """A retry delay, and a description of the problem with the policy, if any."""

    seconds: float
    fault: str | None = None


def wait_after(
    policy: RetryPolicy, attempt: int, draw: Callable[[], float], error: BaseException | None = None
) -> Wait:
    """Return the delay after ``attempt``, which starts at 1. ``draw`` returns a random number in [0, 1).

    A policy that raises or returns an invalid value is replaced by ``Exponential()``, so that the job is not lost.
    """
    if isinstance(policy, FallbackPolicy):
        wait = wait_after(policy.policy, attempt, draw, error)
        return Wait(wait.seconds, "; ".join(fault for fault in (policy.fault, wait.fault) if fault))
    try:
        seconds = _read_delay(_resolve(policy, error).delay_seconds(attempt, draw))
    except BaseException as policy_error:
        return _fall_back(attempt, draw, name_class(type(policy_error)).removeprefix("builtins."))
    if seconds is None:
        return _fall_back(attempt, draw, "did not return a non-negative number of seconds")
    return Wait(seconds)


def _resolve(policy: RetryPolicy, error: BaseException | None) -> RetryPolicy:
    """Follow ``for_error()`` through nested policies. Without an exception, return the policy unchanged."""
    if error is None:
        return policy
    for _ in range(_MAX_DEPTH):
        for_error = getattr(policy, "for_error", None)
        if for_error is None:
            break
        before, policy = policy, for_error(error)
        if policy == before:
            break
    return policy


def _read_delay(delay: object) -> float | None:
    if isinstance(delay, timedelta):
        delay = delay.total_seconds()
    if not isinstance(delay, int | float) or isinstance(delay, bool):
        return None
    if not delay >= 0:  # Also rejects NaN.
        return None
    return float(min(delay, MAX_DELAY_SECONDS))


def _fall_back(attempt: int, draw: Callable[[], float], reason: str) -> Wait:
    return Wait(_FALLBACK.delay_seconds(attempt, draw), f"{POLICY_FAILED} ({reason}); using Exponential()")
