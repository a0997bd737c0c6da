"""What the settings say of single queues. Read by ``conf``."""

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any

from django_pgbroker.domain.errors import ConfigurationError, InvalidName, InvalidOption, show_value
from django_pgbroker.domain.executor_kinds import ExecutorKind, read_executor
from django_pgbroker.domain.failures.breakers import CircuitBreaker, read_breaker
from django_pgbroker.domain.names import check_queue_name

#: 200 steps of priority times this is 6.3 years: ``claim_order`` stays a date that PostgreSQL and Python can hold.
LONGEST_AGEING_SECONDS = 1_000_000


@dataclass(frozen=True)
class QueueSettings:
    """What the settings say of one declared queue."""

    ageing_seconds: int
    executor: ExecutorKind | None = None
    retry_share: float | None = None
    breaker: CircuitBreaker | None = None


#: What ``QUEUES`` may say of a queue.
_QUEUE_OPTIONS = ("ageing_seconds", "executor", "retry_share", "breaker")


def read_queues(value: Any, ageing: int) -> Mapping[str, QueueSettings] | None:
    """What ``PGBROKER["QUEUES"]`` says of each queue; None where it declares none.

    Args:
        value: a list of names, a dict of name to options, or None.
        ageing: seconds, for queues that name none.

    Raises:
        ConfigurationError: a name or an option is impossible.
    """
    if value is None:
        return None
    if isinstance(value, list | tuple | set | frozenset):
        value = {name: {} for name in value}
    if not isinstance(value, Mapping) or not value:
        raise _bad(value, "must be None, a list of names, or a dict of name to options")
    return MappingProxyType({_check_name(name): _read_queue(name, options, ageing) for name, options in value.items()})


def _read_queue(name: str, options: Any, ageing: int) -> QueueSettings:
    if not isinstance(options, Mapping):
        raise _bad(options, f"must give a dict of options for {name!r}")
    for option in options:
        if option not in _QUEUE_OPTIONS:
            known = ", ".join(map(repr, _QUEUE_OPTIONS))
            raise ConfigurationError(f"PGBROKER['QUEUES'][{name!r}] has no option {option!r}. Known: {known}.")
    seconds = options.get("ageing_seconds", ageing)
    if type(seconds) is not int or not 0 <= seconds <= LONGEST_AGEING_SECONDS:
        raise _bad(
            seconds,
            f"[{name!r}]['ageing_seconds'] must be a whole number from 0 to {LONGEST_AGEING_SECONDS:,}",
        )
    share = options.get("retry_share")
    if share is not None and (type(share) not in (int, float) or not 0.01 <= share <= 1):
        raise _bad(share, f"[{name!r}]['retry_share'] must be a number from 0.01 to 1")
    owner = f"PGBROKER['QUEUES'][{name!r}]['breaker']"
    breaker = read_breaker(owner, options.get("breaker"))
    if breaker is not None and breaker.resource is not None:
        raise ConfigurationError(f"{owner} guards the queue: leave out its resource, which job types share by @job")
    try:
        return QueueSettings(seconds, read_executor(options.get("executor")), share, breaker)
    except InvalidOption as error:
        raise ConfigurationError(f"PGBROKER['QUEUES'][{name!r}]['executor']: {error}") from None


def _check_name(name: object) -> str:
    try:
        return check_queue_name(name)
    except InvalidName as error:
        raise ConfigurationError(f"PGBROKER['QUEUES']: {error}") from None


def _bad(value: object, rule: str) -> ConfigurationError:
    return ConfigurationError(f"PGBROKER['QUEUES'] {rule}, not {show_value(value)}")
