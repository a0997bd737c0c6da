"""Validate ``settings.PGBROKER``. An unknown key, an invalid value or a contradiction is an error."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import Field, fields, replace
from types import MappingProxyType
from typing import Any

from django.conf import settings as django_settings
from django.views.decorators.debug import sensitive_variables

from django_pgbroker.conf.declarations import LOG_MODES, MAX_PARTITIONS, PARTITION_PERIODS, HttpSettings, Settings
from django_pgbroker.domain.errors import ConfigurationError, prefixing_errors, show_value
from django_pgbroker.domain.failures.classification import read_error_names, read_error_rules
from django_pgbroker.domain.failures.retry_by_error import read_policy
from django_pgbroker.domain.limits.tenant_settings import read_tenants
from django_pgbroker.domain.names import MAIL_BACKEND, OUTBOX_QUEUE, check_queue_name, is_built_in, suggest
from django_pgbroker.domain.options import resolve_priority
from django_pgbroker.domain.queue_settings import (
    QueueSettings,
    check_database_aliases,
    read_queue_databases,
    read_queues,
)
from django_pgbroker.domain.retention import read_retention
from django_pgbroker.domain.sensitive import read_keys_setting
from django_pgbroker.domain.validation import plain
from django_pgbroker.lazy import lazy_function

# Only projects with these settings need these modules.
_read_alerts = lazy_function("django_pgbroker.domain.alerts.settings.read_alerts")
_read_celery_brokers = lazy_function("django_pgbroker.domain.destinations.read_celery_brokers")
_read_destinations = lazy_function("django_pgbroker.domain.destinations.read_destinations")
_read_schedules = lazy_function("django_pgbroker.domain.schedules.declared.read_schedules_setting")


@sensitive_variables()
def read_settings(given: Any, databases: Iterable[str]) -> Settings:
    """Convert a ``PGBROKER`` dict to ``Settings``. ``databases`` are the aliases that exist."""
    if not isinstance(given, Mapping):
        raise ConfigurationError(f"PGBROKER must be a dict, got {type(given).__name__}.")
    known = {each.name.upper(): each for each in fields(Settings)}
    for key in given:
        if key not in known:
            raise ConfigurationError(f"Unknown key {key!r} in PGBROKER. {suggest(str(key), known) or 'Remove it.'}")
    checked = {known[key].name: _check_value(key, known[key], plain(value)) for key, value in given.items()}
    ageing = checked.get("ageing_seconds", Settings.ageing_seconds)
    if "QUEUES" in given:
        checked["queues"] = read_queues(given["QUEUES"], ageing)
    for key, read in _READERS.items():
        if key in given:
            checked[key.lower()] = read(given[key])
    if "CELERY_BROKERS" in given:
        checked["celery_brokers"] = _read_celery_brokers(given["CELERY_BROKERS"], checked.get("outbox", {}))
    heartbeat = checked.get("heartbeat_seconds", Settings.heartbeat_seconds)
    checked.setdefault("lease_seconds", max(Settings.lease_seconds, 2 * heartbeat))
    result = Settings(**checked)
    if result.uses_outbox and result.queues is not None and OUTBOX_QUEUE not in result.queues:
        result = replace(result, queues=MappingProxyType({**result.queues, OUTBOX_QUEUE: QueueSettings(ageing)}))
    _check_combinations(result, databases)
    return result


def _check_value(key: str, declared: Field[Any], value: Any) -> Any:
    default, low, high = (declared.metadata[part] for part in ("default", "low", "high"))
    if value is None and declared.metadata["is_optional"]:
        return None
    if isinstance(default, bool) or declared.type == bool | None:
        if not isinstance(value, bool):
            raise _invalid(key, value, "must be True or False")
    elif isinstance(default, str) or (declared.type == str | None and value is not None):
        if not isinstance(value, str) or not value:
            if not declared.repr:
                raise ConfigurationError(f"PGBROKER[{key!r}] must be a non-empty string.")
            raise _invalid(key, value, "must be a non-empty string")
    elif low is not None:
        is_integer = declared.type in (int, int | None)
        kinds = (int,) if is_integer else (int, float)
        if type(value) not in kinds or not low <= value <= high:
            or_none = ", or None" if declared.metadata["is_optional"] else ""
            raise _invalid(
                key,
                value,
                f"must be {'an integer' if is_integer else 'a number'} between {low:,} and {high:,}{or_none}",
            )
    return value


def _invalid(key: str, value: object, rule: str) -> ConfigurationError:
    return ConfigurationError(f"PGBROKER[{key!r}] {rule}, got {show_value(value)}.")


def _read_routes(value: Any) -> Mapping[str, str]:
    if not isinstance(value, Mapping) or not all(isinstance(pattern, str) and pattern for pattern in value):
        raise _invalid("ROUTES", value, "must be a dict that maps job types or patterns to queues")
    return MappingProxyType({plain(pattern): _queue("ROUTES", queue) for pattern, queue in value.items()})


def _read_levels(value: Any) -> Mapping[str, int]:
    if not isinstance(value, Mapping) or not all(isinstance(name, str) and name for name in value):
        raise _invalid("PRIORITY_LEVELS", value, "must be a dict that maps names to integers")
    with prefixing_errors("PGBROKER['PRIORITY_LEVELS']"):
        return MappingProxyType({plain(name): resolve_priority(number, {}) for name, number in value.items()})


def _read_middleware(value: Any) -> tuple[str, ...]:
    if not isinstance(value, list | tuple) or not all(isinstance(path, str) and "." in path for path in value):
        raise _invalid("MIDDLEWARE", value, "must be a list of dotted paths to classes or functions")
    if repeated := {path for path in value if value.count(path) > 1}:
        raise ConfigurationError(
            f"PGBROKER['MIDDLEWARE'] contains {min(repeated)!r} more than once. Remove the duplicate."
        )
    return tuple(value)


def _read_job_modules(value: Any) -> tuple[str, ...]:
    if not isinstance(value, list | tuple) or not all(
        isinstance(name, str) and all(map(str.isidentifier, name.split("."))) and not name.endswith(".py")
        for name in value
    ):
        raise _invalid(
            "JOB_MODULES", value, "must be a list of module names, such as ['jobs', 'tasks', 'shop.billing']"
        )
    return tuple(map(plain, value))


def _read_http(value: Any) -> HttpSettings | None:
    if value is None:
        return None
    match value:
        case {"hook": str(hook), "job_types": [*names], **rest} if not rest and all(isinstance(n, str) for n in names):
            if built_in := sorted(filter(is_built_in, names)):
                raise ConfigurationError(f"PGBROKER['HTTP'] lists the internal job type {built_in[0]!r}. Remove it.")
            return HttpSettings(hook, frozenset(map(plain, names)))
    raise _invalid("HTTP", value, "must be a dict such as {'hook': 'shop.api.authorize', 'job_types': ['shop.export']}")


def _queue(key: str, name: object) -> str:
    with prefixing_errors(f"PGBROKER[{key!r}]"):
        return check_queue_name(name)


def _check_aliases(values: Settings, databases: Iterable[str]) -> None:
    if values.has_several_databases:
        check_database_aliases(values.databases)
    for key, alias in [
        *((key, getattr(values, key.lower())) for key in ("DATABASE", "LISTEN_DATABASE", "READ_DATABASE")),
        *(("QUEUE_DATABASES", alias) for alias in values.queue_databases.values()),
    ]:
        if alias is not None and alias not in databases:
            raise ConfigurationError(
                f"PGBROKER[{key!r}] refers to {alias!r}, which is not defined in DATABASES. "
                f"{suggest(alias, databases)}".rstrip()
            )
    if values.payload_storage is not None and values.payload_storage not in django_settings.STORAGES:
        raise ConfigurationError(
            f"PGBROKER['PAYLOAD_STORAGE'] refers to {values.payload_storage!r}, which is not defined in STORAGES. "
            "Add a private storage with that alias."
        )
    if values.transaction_pooler and values.listen_database == values.database:
        raise ConfigurationError(
            f"PGBROKER['LISTEN_DATABASE'] cannot be {values.listen_database!r} when 'TRANSACTION_POOLER' is True, "
            "because LISTEN does not work through the pooler. Use an alias that connects directly to the server, or "
            "remove the setting."
        )


def _check_retention(values: Settings) -> None:
    values.retention_policy.check()
    days = values.retention_policy.partition_days
    partitions = (days or 0) // PARTITION_PERIODS[values.partition_period]
    if partitions > MAX_PARTITIONS:
        source = "PGBROKER['RETENTION_DAYS']" if days == values.retention_days else "A period in PGBROKER['RETENTION']"
        raise ConfigurationError(
            f"{source} ({days}) requires {partitions:,} partitions of one {values.partition_period}, but the limit is "
            f"{MAX_PARTITIONS} because job lookups check every partition. Lower it or use a longer 'PARTITION_PERIOD'."
        )


def _check_combinations(values: Settings, databases: Iterable[str]) -> None:
    _check_aliases(values, databases)
    read_error_rules("the settings", values.retry_on, values.no_retry_on, "PGBROKER: ")
    if values.inline and values.worker_in_process:
        raise ConfigurationError(
            "PGBROKER['INLINE'] and 'WORKER_IN_PROCESS' cannot both be True, because inline mode stores no jobs for a "
            "worker to run. Remove one of them."
        )
    if values.celery_record and not values.celery_brokers:
        raise ConfigurationError(
            "PGBROKER['CELERY_RECORD'] only applies to the queues in 'CELERY_BROKERS'. Add a queue there, or remove "
            "the setting. Tasks on pgbroker:// are always recorded."
        )
    if values.email_backend == MAIL_BACKEND:
        raise ConfigurationError(
            f"PGBROKER['EMAIL_BACKEND'] cannot be {MAIL_BACKEND!r}, which would enqueue each message again. Name the "
            "backend that delivers mail, or remove the key to use SMTP."
        )
    if values.staff_tenants and not values.tenancy:
        raise ConfigurationError("PGBROKER['STAFF_TENANTS'] requires tenant isolation. Set 'TENANCY' to True.")
    if values.partition_period not in PARTITION_PERIODS:
        raise _invalid("PARTITION_PERIOD", values.partition_period, f"must be one of {', '.join(PARTITION_PERIODS)}")
    if values.job_logs not in LOG_MODES:
        raise _invalid("JOB_LOGS", values.job_logs, f"must be one of {', '.join(LOG_MODES)}")
    _check_retention(values)
    if values.heartbeat_seconds * 2 > values.lease_seconds:
        raise ConfigurationError(
            f"PGBROKER['HEARTBEAT_SECONDS'] ({values.heartbeat_seconds}) must be at most half of 'LEASE_SECONDS' "
            f"({values.lease_seconds}), or one late heartbeat would let leases expire. One fifth is recommended."
        )
    if values.poll_min_seconds > values.poll_max_seconds:
        raise ConfigurationError(
            f"PGBROKER['POLL_MIN_SECONDS'] ({values.poll_min_seconds}) must not exceed 'POLL_MAX_SECONDS' "
            f"({values.poll_max_seconds})."
        )
    _queue("DEFAULT_QUEUE", values.default_queue)
    if values.bulk_queue is not None:
        _queue("BULK_QUEUE", values.bulk_queue)
    if values.queues is not None:
        for key, name in [
            ("DEFAULT_QUEUE", values.default_queue),
            *([("BULK_QUEUE", values.bulk_queue)] if values.bulk_queue else []),
            *(("ROUTES", queue) for queue in values.routes.values()),
            *(("QUEUE_DATABASES", queue) for queue in values.queue_databases if "*" not in queue),
            *(("TENANTS", tenant.queue) for tenant in values.tenants.values() if tenant.queue),
            *(("RETENTION", queue) for queue in values.retention_policy.list_names("queue")),
        ]:
            if name not in values.queues:
                raise ConfigurationError(
                    f"PGBROKER[{key!r}] refers to queue {name!r}, which is not declared. Add it to PGBROKER['QUEUES']."
                )


_READERS: dict[str, Callable[[Any], Any]] = {
    "QUEUE_DATABASES": read_queue_databases,
    "OUTBOX": _read_destinations,
    "ALERTS": _read_alerts,
    "HTTP": _read_http,
    "TENANTS": read_tenants,
    "ENCRYPTION_KEYS": read_keys_setting,
    "RETENTION": read_retention,
    "JOB_MODULES": _read_job_modules,
    "ROUTES": _read_routes,
    "PRIORITY_LEVELS": _read_levels,
    "MIDDLEWARE": _read_middleware,
    "DEFAULT_RETRY": lambda value: read_policy(value, "PGBROKER['DEFAULT_RETRY']"),
    "RETRY_ON": lambda value: read_error_names("PGBROKER['RETRY_ON']", value),
    "NO_RETRY_ON": lambda value: read_error_names("PGBROKER['NO_RETRY_ON']", value),
    "SCHEDULES": _read_schedules,
}
