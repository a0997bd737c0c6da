"""What the settings say of single queues. Read by ``conf``."""

from collections.abc import Mapping
from dataclasses import dataclass, fields
from types import MappingProxyType
from typing import Any

from django_pgbroker.domain.errors import ConfigurationError, InvalidName, show_value
from django_pgbroker.domain.executor_kinds import ExecutorKind, read_executor
from django_pgbroker.domain.failures.breakers import CircuitBreaker, read_breaker
from django_pgbroker.domain.limits.rules import MAX_RUNNING, RateLimit, blaming, read_count, read_plain_rate
from django_pgbroker.domain.names import check_queue_name
from django_pgbroker.domain.options import MAX_ID
from django_pgbroker.domain.plain import plain

#: Over 200 priority levels this is 6.3 years, so ``claim_order`` stays a valid date in PostgreSQL and Python.
MAX_AGEING_SECONDS = 1_000_000


@dataclass(frozen=True)
class QueueSettings:
    """The options of one queue in ``PGBROKER["QUEUES"]``."""

    ageing_seconds: int
    executor: ExecutorKind | None = None
    retry_share: float | None = None
    breaker: CircuitBreaker | None = None
    fair: bool = False
    concurrency: int | None = None
    rate_limit: RateLimit | None = None
    max_pending: int | None = None
    latency_objective_seconds: float | None = None


_QUEUE_OPTIONS = tuple(each.name for each in fields(QueueSettings))


def read_queues(value: Any, ageing: int) -> Mapping[str, QueueSettings] | None:
    """Validate ``PGBROKER["QUEUES"]``, which is a list of names, a dict that maps names to options, or ``None``.

    ``ageing`` is the default for ``ageing_seconds``.
    """
    if value is None:
        return None
    if isinstance(value, list | tuple | set | frozenset):
        value = {name: {} for name in value}
    if not isinstance(value, Mapping) or not value:
        raise _bad(value, " must be None, a non-empty list of names, or a non-empty dict that maps names to options")
    return MappingProxyType({_check_name(name): _read_queue(name, options, ageing) for name, options in value.items()})


def _read_queue(name: str, options: Any, ageing: int) -> QueueSettings:
    if not isinstance(options, Mapping):
        raise _bad(options, f"[{name!r}] must be a dict of options")
    for option in options:
        if option not in _QUEUE_OPTIONS:
            known = ", ".join(map(repr, _QUEUE_OPTIONS))
            raise ConfigurationError(
                f"Unknown option {option!r} in PGBROKER['QUEUES'][{name!r}]. Choices are: {known}."
            )
    seconds = plain(options.get("ageing_seconds", ageing))
    if type(seconds) is not int or not 0 <= seconds <= MAX_AGEING_SECONDS:
        raise _bad(
            seconds,
            f"[{name!r}]['ageing_seconds'] must be an integer between 0 and {MAX_AGEING_SECONDS:,}",
        )
    share = plain(options.get("retry_share"))
    if share is not None and (type(share) not in (int, float) or not 0.01 <= share <= 1):
        raise _bad(share, f"[{name!r}]['retry_share'] must be a number between 0.01 and 1")
    owner = f"PGBROKER['QUEUES'][{name!r}]['breaker']"
    breaker = read_breaker(owner, options.get("breaker"))
    if breaker is not None and breaker.resource is not None:
        raise ConfigurationError(
            f"{owner} cannot have a resource. To share a breaker between job types, use @job(breaker=...)."
        )
    is_fair = options.get("fair", False)
    if not isinstance(is_fair, bool):
        raise _bad(is_fair, f"[{name!r}]['fair'] must be True or False")
    objective = plain(options.get("latency_objective_seconds"))
    if objective is not None and (type(objective) not in (int, float) or not 0.01 <= objective <= 86_400):
        raise _bad(objective, f"[{name!r}]['latency_objective_seconds'] must be a number between 0.01 and 86,400")
    with blaming(f"PGBROKER['QUEUES'][{name!r}]"):
        return QueueSettings(
            seconds,
            read_executor(options.get("executor")),
            share,
            breaker,
            fair=is_fair,
            concurrency=read_count("concurrency", options.get("concurrency"), MAX_RUNNING),
            rate_limit=read_plain_rate("rate_limit", options.get("rate_limit")),
            max_pending=read_count("max_pending", options.get("max_pending"), MAX_ID),
            latency_objective_seconds=objective,
        )


def _check_name(name: object) -> str:
    try:
        return check_queue_name(name)
    except InvalidName as error:
        raise ConfigurationError(f"PGBROKER['QUEUES']: {error}") from None


def _bad(value: object, rule: str) -> ConfigurationError:
    return ConfigurationError(f"PGBROKER['QUEUES']{rule}, got {show_value(value)}.")
