"""Validate ``settings.PGBROKER``. An unknown key, an invalid value or a contradiction is an error."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import Field, fields, replace
from types import MappingProxyType
from typing import Any

from django.conf import settings as django_settings
from django.views.decorators.debug import sensitive_variables

from django_pgbroker.conf.declarations import MAX_PARTITIONS, PARTITION_PERIODS, Settings
from django_pgbroker.domain.encryption_keys import read_keys_setting
from django_pgbroker.domain.errors import ConfigurationError, InvalidName, InvalidOption, show_value
from django_pgbroker.domain.failures.classification import read_error_rules
from django_pgbroker.domain.failures.error_classes import ErrorName, read_error_names
from django_pgbroker.domain.limits.tenant_settings import read_tenants
from django_pgbroker.domain.names import OUTBOX_QUEUE, check_queue_name, suggest
from django_pgbroker.domain.plain import plain
from django_pgbroker.domain.priorities import resolve_priority
from django_pgbroker.domain.queue_databases import check_database_aliases, read_queue_databases
from django_pgbroker.domain.queue_settings import QueueSettings, read_queues
from django_pgbroker.domain.retention import read_retention
from django_pgbroker.lazy import lazy_function

# Only projects with these settings need these modules.
_read_destinations = lazy_function("django_pgbroker.domain.destinations.read_destinations")
_read_schedules = lazy_function("django_pgbroker.domain.schedules.declared_schedules.read_schedules_setting")


@sensitive_variables()
def read_settings(given: Any, databases: Iterable[str]) -> Settings:
    """Convert a ``PGBROKER`` dict to ``Settings``. ``databases`` are the aliases that exist."""
    if not isinstance(given, Mapping):
        raise ConfigurationError(f"PGBROKER must be a dict, got {type(given).__name__}.")
    known = {each.name.upper(): each for each in fields(Settings)}
    for key in given:
        if key not in known:
            raise ConfigurationError(f"Unknown key {key!r} in PGBROKER. {suggest(str(key), known)}".rstrip())
    checked = {known[key].name: _check_value(key, known[key], plain(value)) for key, value in given.items()}
    ageing = checked.get("ageing_seconds", Settings.ageing_seconds)
    for key, read in _READERS.items():
        if key in given:
            checked[key.lower()] = read(given[key], ageing)
    heartbeat = checked.get("heartbeat_seconds", Settings.heartbeat_seconds)
    checked.setdefault("lease_seconds", max(Settings.lease_seconds, 2 * heartbeat))
    result = Settings(**checked)
    if result.uses_outbox and result.queues is not None and OUTBOX_QUEUE not in result.queues:
        result = replace(result, queues=MappingProxyType({**result.queues, OUTBOX_QUEUE: QueueSettings(ageing)}))
    _check_together(result, databases)
    return result


def _check_value(key: str, declared: Field[Any], value: Any) -> Any:
    default, low, high = (declared.metadata[part] for part in ("default", "low", "high"))
    if value is None and declared.metadata["is_optional"]:
        return None
    if isinstance(default, bool):
        if not isinstance(value, bool):
            raise _bad(key, value, "must be True or False")
    elif isinstance(default, str) or (declared.type == str | None and value is not None):
        if not isinstance(value, str) or not value:
            if not declared.repr:
                raise ConfigurationError(f"PGBROKER[{key!r}] must be a non-empty string.")
            raise _bad(key, value, "must be a non-empty string")
    elif low is not None:
        is_whole = declared.type in (int, int | None)
        kinds = (int,) if is_whole else (int, float)
        if type(value) not in kinds or not low <= value <= high:
            way_out = ", or None" if declared.metadata["is_optional"] else ""
            raise _bad(
                key, value, f"must be {'an integer' if is_whole else 'a number'} between {low:,} and {high:,}{way_out}"
            )
    return value


def _bad(key: str, value: object, rule: str) -> ConfigurationError:
    return ConfigurationError(f"PGBROKER[{key!r}] {rule}, got {show_value(value)}.")


def _read_routes(value: Any, _: int) -> Mapping[str, str]:
    if not isinstance(value, Mapping) or not all(isinstance(pattern, str) and pattern for pattern in value):
        raise _bad("ROUTES", value, "must be a dict that maps job types or patterns to queues")
    return MappingProxyType({plain(pattern): _queue("ROUTES", queue) for pattern, queue in value.items()})


def _read_levels(value: Any, _: int) -> Mapping[str, int]:
    if not isinstance(value, Mapping) or not all(isinstance(name, str) and name for name in value):
        raise _bad("PRIORITY_LEVELS", value, "must be a dict that maps names to integers")
    try:
        return MappingProxyType({plain(name): resolve_priority(number, {}) for name, number in value.items()})
    except InvalidOption as error:
        raise ConfigurationError(f"PGBROKER['PRIORITY_LEVELS']: {error}") from None


def _read_middleware(value: Any, _: int) -> tuple[str, ...]:
    if not isinstance(value, list | tuple) or not all(isinstance(path, str) and "." in path for path in value):
        raise _bad("MIDDLEWARE", value, "must be a list of dotted paths to classes or functions")
    if repeated := {path for path in value if value.count(path) > 1}:
        raise ConfigurationError(
            f"PGBROKER['MIDDLEWARE'] contains {min(repeated)!r} more than once. Remove the duplicate."
        )
    return tuple(value)


def _read_job_modules(value: Any, _: int) -> tuple[str, ...]:
    if not isinstance(value, list | tuple) or not all(
        isinstance(name, str) and all(map(str.isidentifier, name.split("."))) and not name.endswith(".py")
        for name in value
    ):
        raise _bad("JOB_MODULES", value, "must be a list of module names, such as ['jobs', 'tasks', 'shop.billing']")
    return tuple(map(plain, value))


def _read_retry_on(value: Any, _: int) -> tuple[ErrorName, ...]:
    return read_error_names("PGBROKER['RETRY_ON']", value)


def _read_no_retry_on(value: Any, _: int) -> tuple[ErrorName, ...]:
    return read_error_names("PGBROKER['NO_RETRY_ON']", value)


def _queue(key: str, name: object) -> str:
    try:
        return check_queue_name(name)
    except InvalidName as error:
        raise ConfigurationError(f"PGBROKER[{key!r}]: {error}") from None


def _check_aliases(chosen: Settings, databases: Iterable[str]) -> None:
    if chosen.has_several_databases:
        check_database_aliases(chosen.databases)
    for key, alias in [
        *((key, getattr(chosen, key.lower())) for key in ("DATABASE", "LISTEN_DATABASE", "READ_DATABASE")),
        *(("QUEUE_DATABASES", alias) for alias in chosen.queue_databases.values()),
    ]:
        if alias is not None and alias not in databases:
            raise ConfigurationError(
                f"PGBROKER[{key!r}] refers to {alias!r}, which is not defined in DATABASES. "
                f"{suggest(alias, databases)}".rstrip()
            )
    if chosen.payload_storage is not None and chosen.payload_storage not in django_settings.STORAGES:
        raise ConfigurationError(
            f"PGBROKER['PAYLOAD_STORAGE'] refers to {chosen.payload_storage!r}, which is not defined in STORAGES. "
            "Add a private storage with that alias."
        )
    if chosen.transaction_pooler and chosen.listen_database == chosen.database:
        raise ConfigurationError(
            f"PGBROKER['LISTEN_DATABASE'] cannot be {chosen.listen_database!r} when 'TRANSACTION_POOLER' is True, "
            "because LISTEN does not work through the pooler. Use an alias that connects directly to the server, or "
            "remove the setting."
        )


def _check_retention(chosen: Settings) -> None:
    chosen.retention_policy.check()
    days = chosen.retention_policy.partition_days
    partitions = (days or 0) // PARTITION_PERIODS[chosen.partition_period]
    if partitions > MAX_PARTITIONS:
        source = "PGBROKER['RETENTION_DAYS']" if days == chosen.retention_days else "A period in PGBROKER['RETENTION']"
        raise ConfigurationError(
            f"{source} ({days}) requires {partitions:,} partitions of one {chosen.partition_period}, but the limit is "
            f"{MAX_PARTITIONS} because job lookups check every partition. Lower it or use a longer 'PARTITION_PERIOD'."
        )


def _check_together(chosen: Settings, databases: Iterable[str]) -> None:
    _check_aliases(chosen, databases)
    read_error_rules("the settings", chosen.retry_on, chosen.no_retry_on, "PGBROKER: ")
    if chosen.staff_tenants and not chosen.tenancy:
        raise ConfigurationError("PGBROKER['STAFF_TENANTS'] requires tenant isolation. Set 'TENANCY' to True.")
    if chosen.partition_period not in PARTITION_PERIODS:
        raise _bad("PARTITION_PERIOD", chosen.partition_period, f"must be one of {', '.join(PARTITION_PERIODS)}")
    _check_retention(chosen)
    if chosen.heartbeat_seconds * 2 > chosen.lease_seconds:
        raise ConfigurationError(
            f"PGBROKER['HEARTBEAT_SECONDS'] ({chosen.heartbeat_seconds}) must be at most half of 'LEASE_SECONDS' "
            f"({chosen.lease_seconds}), or one late heartbeat would let leases expire. One fifth is recommended."
        )
    if chosen.poll_min_seconds > chosen.poll_max_seconds:
        raise ConfigurationError(
            f"PGBROKER['POLL_MIN_SECONDS'] ({chosen.poll_min_seconds}) must not exceed 'POLL_MAX_SECONDS' "
            f"({chosen.poll_max_seconds})."
        )
    _queue("DEFAULT_QUEUE", chosen.default_queue)
    if chosen.bulk_queue is not None:
        _queue("BULK_QUEUE", chosen.bulk_queue)
    if chosen.queues is not None:
        for key, name in [
            ("DEFAULT_QUEUE", chosen.default_queue),
            *([("BULK_QUEUE", chosen.bulk_queue)] if chosen.bulk_queue else []),
            *(("ROUTES", queue) for queue in chosen.routes.values()),
            *(("QUEUE_DATABASES", queue) for queue in chosen.queue_databases if "*" not in queue),
            *(("TENANTS", tenant.queue) for tenant in chosen.tenants.values() if tenant.queue),
            *(("RETENTION", queue) for queue in chosen.retention_policy.list_names("queue")),
        ]:
            if name not in chosen.queues:
                raise ConfigurationError(
                    f"PGBROKER[{key!r}] refers to queue {name!r}, which is not declared. Add it to PGBROKER['QUEUES']."
                )


_READERS: dict[str, Callable[[Any, int], Any]] = {
    "QUEUES": read_queues,
    "QUEUE_DATABASES": lambda value, _: read_queue_databases(value),
    "OUTBOX": lambda value, _: _read_destinations(value),
    "TENANTS": lambda value, _: read_tenants(value),
    "ENCRYPTION_KEYS": lambda value, _: read_keys_setting(value),
    "RETENTION": lambda value, _: read_retention(value),
    "JOB_MODULES": _read_job_modules,
    "ROUTES": _read_routes,
    "PRIORITY_LEVELS": _read_levels,
    "MIDDLEWARE": _read_middleware,
    "RETRY_ON": _read_retry_on,
    "NO_RETRY_ON": _read_no_retry_on,
    "SCHEDULES": lambda value, _: _read_schedules(value),
}
