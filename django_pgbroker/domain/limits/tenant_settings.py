"""The ``TENANTS`` setting: the weights, limits, quotas and queues of tenants."""

from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from types import MappingProxyType

from django_pgbroker.domain.errors import ConfigurationError, prefixing_errors, show_value
from django_pgbroker.domain.limits.rules import MAX_RUNNING, MAX_WEIGHT, RateLimit, read_count, read_plain_rate
from django_pgbroker.domain.names import check_queue_name, check_tenant_name
from django_pgbroker.domain.options import describe_unknown
from django_pgbroker.domain.validation import MAX_ID, plain

#: The entry that applies to every tenant, option by option, unless the tenant's own entry sets the option.
EVERY_TENANT = "*"


@dataclass(frozen=True)
class TenantSettings:
    """One entry of ``TENANTS``. ``None`` means that the entry doesn't set the option."""

    weight: int | None = None
    concurrency: int | None = None
    rate_limit: RateLimit | None = None
    queue: str | None = None
    max_pending: int | None = None
    max_bytes: int | None = None
    enqueue_rate: RateLimit | None = None
    max_history_jobs: int | None = None
    max_history_bytes: int | None = None

    def over(self, defaults: "TenantSettings") -> "TenantSettings":
        """Return these options, with ``defaults`` for those that are not set."""
        return replace(defaults, **{name: value for name, value in vars(self).items() if value is not None})


def read_tenants(value: object) -> Mapping[str, TenantSettings]:
    """Return the entries of ``PGBROKER["TENANTS"]``. Raises ``ConfigurationError`` if one is invalid."""
    if not isinstance(value, Mapping):
        raise ConfigurationError(
            f"PGBROKER['TENANTS'] must be a dict that maps tenant names to options, got {show_value(value)}."
        )
    return MappingProxyType({plain(name): _read_tenant(name, options) for name, options in value.items()})


def _read_tenant(name: str, options: object) -> TenantSettings:
    with prefixing_errors(f"PGBROKER['TENANTS'][{show_value(name)}]"):
        check_tenant_name(name)
        if not isinstance(options, Mapping):
            raise ConfigurationError(f"Expected a dict of options, got {show_value(options)}.")
        known = [each.name for each in fields(TenantSettings)]
        for option in options.keys() - known:
            raise ConfigurationError(describe_unknown(str(option), known))
        queue = options.get("queue")
        enqueue_rate = read_plain_rate("enqueue_rate", options.get("enqueue_rate"))
        if enqueue_rate is not None and enqueue_rate.burst != 1:
            raise ConfigurationError(
                "enqueue_rate does not take burst, because a tenant can use its whole limit at once. Remove burst, or "
                "use a shorter period for smaller bursts."
            )
        return TenantSettings(
            weight=read_count("weight", options.get("weight"), MAX_WEIGHT),
            concurrency=read_count("concurrency", options.get("concurrency"), MAX_RUNNING),
            rate_limit=read_plain_rate("rate_limit", options.get("rate_limit")),
            queue=None if queue is None else check_queue_name(queue),
            max_pending=read_count("max_pending", options.get("max_pending"), MAX_ID),
            max_bytes=read_count("max_bytes", options.get("max_bytes"), MAX_ID),
            enqueue_rate=enqueue_rate,
            max_history_jobs=read_count("max_history_jobs", options.get("max_history_jobs"), MAX_ID),
            max_history_bytes=read_count("max_history_bytes", options.get("max_history_bytes"), MAX_ID),
        )
