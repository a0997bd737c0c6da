"""Validate the ``QUEUES`` and ``QUEUE_DATABASES`` settings, and give each database its range of IDs."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from types import MappingProxyType
from typing import Any
from zlib import crc32

from django_pgbroker.domain.errors import ConfigurationError, InvalidName, prefixing_errors, show_value
from django_pgbroker.domain.executor_kinds import ExecutorKind, read_executor
from django_pgbroker.domain.failures.breakers import CircuitBreaker, read_breaker
from django_pgbroker.domain.limits.rules import MAX_RUNNING, RateLimit, read_count, read_plain_rate
from django_pgbroker.domain.names import FORWARD_PREFIX, OUTBOX_QUEUE, check_job_type_name, check_queue_name
from django_pgbroker.domain.validation import MAX_ID, plain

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
        raise _invalid(
            value, " must be None, a non-empty list of names, or a non-empty dict that maps names to options"
        )
    return MappingProxyType({_check_name(name): _read_queue(name, options, ageing) for name, options in value.items()})


def _read_queue(name: str, options: Any, ageing: int) -> QueueSettings:
    if not isinstance(options, Mapping):
        raise _invalid(options, f"[{name!r}] must be a dict of options")
    for option in options:
        if option not in _QUEUE_OPTIONS:
            known = ", ".join(map(repr, _QUEUE_OPTIONS))
            raise ConfigurationError(
                f"Unknown option {option!r} in PGBROKER['QUEUES'][{name!r}]. Choices are: {known}."
            )
    seconds = plain(options.get("ageing_seconds", ageing))
    if type(seconds) is not int or not 0 <= seconds <= MAX_AGEING_SECONDS:
        raise _invalid(
            seconds,
            f"[{name!r}]['ageing_seconds'] must be an integer between 0 and {MAX_AGEING_SECONDS:,}",
        )
    share = plain(options.get("retry_share"))
    if share is not None and (type(share) not in (int, float) or not 0.01 <= share <= 1):
        raise _invalid(share, f"[{name!r}]['retry_share'] must be a number between 0.01 and 1")
    owner = f"PGBROKER['QUEUES'][{name!r}]['breaker']"
    breaker = read_breaker(owner, options.get("breaker"))
    if breaker is not None and breaker.resource is not None:
        raise ConfigurationError(
            f"{owner} cannot have a resource. To share a breaker between job types, use @job(breaker=...)."
        )
    is_fair = options.get("fair", False)
    if not isinstance(is_fair, bool):
        raise _invalid(is_fair, f"[{name!r}]['fair'] must be True or False")
    objective = plain(options.get("latency_objective_seconds"))
    if objective is not None and (type(objective) not in (int, float) or not 0.01 <= objective <= 86_400):
        raise _invalid(objective, f"[{name!r}]['latency_objective_seconds'] must be a number between 0.01 and 86,400")
    with prefixing_errors(f"PGBROKER['QUEUES'][{name!r}]"):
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
    with prefixing_errors("PGBROKER['QUEUES']"):
        return check_queue_name(name)


def _invalid(value: object, rule: str) -> ConfigurationError:
    return ConfigurationError(f"PGBROKER['QUEUES']{rule}, got {show_value(value)}.")


#: The size and number of the ID ranges of ``QUEUE_DATABASES``. Stored IDs depend on both values. All ranges are below
#: 2**53, so JavaScript can represent every ID.
IDS_PER_DATABASE = 10**13
_ID_RANGES = 899

_SETTING = "PGBROKER['QUEUE_DATABASES']"


def read_queue_databases(value: Any) -> Mapping[str, str]:
    if not isinstance(value, Mapping) or not all(isinstance(text, str) for item in value.items() for text in item):
        raise ConfigurationError(
            f"{_SETTING} must be a dict that maps queues to database aliases, such as {{'reports': 'jobs'}}, got "
            f"{show_value(value)}."
        )
    if OUTBOX_QUEUE in value:
        raise ConfigurationError(f"{_SETTING} cannot contain {OUTBOX_QUEUE!r}. Every database has that queue.")
    with prefixing_errors(_SETTING):
        for pattern in value:
            check_queue_name(pattern.replace("*", "_"))
    return MappingProxyType({plain(pattern): plain(alias) for pattern, alias in value.items()})


def id_range_of(alias: str) -> range:
    """Return the range of job and run group IDs of a database other than ``PGBROKER["DATABASE"]``."""
    start = (crc32(alias.encode()) % _ID_RANGES + 1) * IDS_PER_DATABASE
    return range(start, start + IDS_PER_DATABASE)


def check_database_aliases(aliases: Sequence[str]) -> None:
    """Reject aliases that can't be part of a job type's name, or that would share an ID range."""
    owners: dict[range, str] = {}
    for alias in aliases:
        try:
            check_job_type_name(FORWARD_PREFIX + alias)
        except InvalidName:
            raise ConfigurationError(
                f"{_SETTING} can't be used with the alias {alias!r}. Use only letters, digits and _ . : - in aliases."
            ) from None
        if (owner := owners.setdefault(id_range_of(alias), alias)) != alias:
            raise ConfigurationError(
                f"{_SETTING}: The databases {owner!r} and {alias!r} would use the same job IDs. Choose another alias "
                "for the new database."
            )
