"""Turn the limits in ``@job`` and the settings into named limits, as the database stores them."""

from collections.abc import Iterator, Mapping
from operator import attrgetter
from typing import NamedTuple

from django_pgbroker.domain.arguments import HandlerSignature
from django_pgbroker.domain.celery_hints import suggest_rate_limit
from django_pgbroker.domain.errors import ConfigurationError, show_value
from django_pgbroker.domain.limits.key_template import KeyTemplate
from django_pgbroker.domain.limits.rules import Concurrency, LimitKind, LimitScope, RateLimit
from django_pgbroker.domain.limits.tenant_settings import TenantSettings
from django_pgbroker.domain.queue_settings import QueueSettings
from django_pgbroker.domain.validation import plain

type ConcurrencyOption = int | Concurrency | list[int | Concurrency] | tuple[int | Concurrency, ...]
type RateLimitOption = RateLimit | list[RateLimit] | tuple[RateLimit, ...]


class LimitValue(NamedTuple):
    """The part of a limit that an operator can override. Only a rate limit has a period and a burst."""

    kind: LimitKind
    maximum: int
    per_seconds: float | None = None
    burst: int | None = None

    @classmethod
    def of(cls, rule: Concurrency | RateLimit) -> "LimitValue":
        if isinstance(rule, Concurrency):
            return cls(LimitKind.CONCURRENCY, int(rule.limit))
        return cls(LimitKind.RATE, int(rule.limit), rule.per_seconds, int(rule.burst))


class Limit(NamedTuple):
    """A limit on the job type, queue or tenant ``target``. The job types that share a limit each have their own.

    ``name`` and the kind identify the stored limit. The target ``"*"`` stands for every tenant.
    """

    name: str
    value: LimitValue
    scope: LimitScope
    target: str
    key_pattern: str = ""
    key_arguments: tuple[str, ...] = ()
    defaults: Mapping[str, object] | None = None
    cost: int = 1
    cost_argument: str | None = None
    is_per_tenant: bool = False
    #: Whether each job of a gathered chunk adds its cost. Otherwise the chunk counts as one job.
    has_cost: bool = False
    pauses_on_retry_after: bool = False

    @classmethod
    def on(cls, scope: LimitScope, target: str, value: LimitValue) -> "Limit":
        """Return a limit without a key on all jobs of a job type, queue or tenant."""
        name = target if scope is LimitScope.JOB_TYPES else f"{scope.name.lower()}:{target}"
        return cls(name, value, scope, target)


def read_job_limits(
    job_type: str, signature: HandlerSignature, concurrency: object, rate_limit: object
) -> tuple[Limit, ...]:
    """Return the limits that ``@job`` declares. Raises ``ConfigurationError`` if one is invalid."""
    counts = [Concurrency(each) if type(each) is int else each for each in map(plain, _as_list(concurrency))]
    if not all(isinstance(each, Concurrency) for each in counts):
        raise ConfigurationError(
            f"concurrency must be an integer, a Concurrency or a list of them, got {show_value(concurrency)}."
        )
    rates = _as_list(rate_limit)
    if not all(isinstance(each, RateLimit) for each in rates):
        raise ConfigurationError(
            f"rate_limit must be a RateLimit, such as RateLimit(100, per=60), or a list of them, got "
            f"{show_value(rate_limit)}. {suggest_rate_limit(rate_limit)}".rstrip()
        )
    limits: dict[tuple[str, LimitKind], Limit] = {}
    for rule in (*counts, *rates):
        assert isinstance(rule, Concurrency | RateLimit)
        limit = _read_limit(job_type, signature, rule)
        if (limit.name, limit.value.kind) in limits and isinstance(rule, RateLimit) and rule.name is None:
            limit = limit._replace(name=f"{limit.name}/{rule.per_seconds:g}s")
        if limits.setdefault((limit.name, limit.value.kind), limit) is not limit:
            raise ConfigurationError(
                f"Two {limit.value.kind.label} limits are named {limit.name!r}. Remove one or give it another name=."
            )
    return tuple(limits.values())


def _as_list(value: object) -> list[object]:
    if value is None:
        return []
    return list(value) if isinstance(value, list | tuple) else [value]


def _read_limit(job_type: str, signature: HandlerSignature, rule: Concurrency | RateLimit) -> Limit:
    name = ":".join(filter(None, (job_type, "per-tenant" if rule.per_tenant else None, rule.key)))
    limit = Limit(rule.name or name, LimitValue.of(rule), LimitScope.JOB_TYPES, job_type, is_per_tenant=rule.per_tenant)
    defaults: dict[str, object] = {}
    if rule.key is not None:
        key = KeyTemplate.parse("key", rule.key)
        key.check("key", signature)
        defaults |= key.defaults(signature)
        limit = limit._replace(key_pattern=key.pattern, key_arguments=key.names)
    if isinstance(rule, RateLimit) and isinstance(rule.cost, str):
        cost = KeyTemplate.parse("cost", rule.cost)
        cost.check("cost", signature)
        defaults |= cost.defaults(signature)
        limit = limit._replace(cost_argument=cost.names[0], has_cost=True)
    elif isinstance(rule, RateLimit) and rule.cost is not None:
        limit = limit._replace(cost=int(rule.cost), has_cost=True)
    return limit._replace(defaults=defaults, pauses_on_retry_after=rule.pause_on_retry_after)


def check_shared_limits(limits: tuple[Limit, ...], others: tuple[Limit, ...]) -> None:
    """Raise ``ConfigurationError`` if two job types declare the same limit with different values."""
    shared = attrgetter("value", "is_per_tenant", "pauses_on_retry_after")
    for limit in limits:
        for other in others:
            is_same = (limit.name, limit.value.kind) == (other.name, other.value.kind)
            if is_same and shared(limit) != shared(other):
                raise ConfigurationError(
                    f"Job types {other.target!r} and {limit.target!r} declare the {limit.value.kind.label} limit "
                    f"{limit.name!r} with different values. Define the limit once and use it for both."
                )


def list_setting_limits(queues: Mapping[str, QueueSettings], tenants: Mapping[str, TenantSettings]) -> Iterator[Limit]:
    """Yield the limits that the ``QUEUES`` and ``TENANTS`` settings declare."""
    for name, queue in queues.items():
        yield from _list_limits(LimitScope.QUEUE, name, queue.concurrency, queue.rate_limit)
    for name, tenant in tenants.items():
        yield from _list_limits(LimitScope.TENANT, name, tenant.concurrency, tenant.rate_limit)
        if tenant.weight is not None:
            yield Limit.on(LimitScope.TENANT, name, LimitValue(LimitKind.WEIGHT, tenant.weight))


def _list_limits(scope: LimitScope, target: str, concurrency: int | None, rate: RateLimit | None) -> Iterator[Limit]:
    if concurrency is not None:
        yield Limit.on(scope, target, LimitValue(LimitKind.CONCURRENCY, concurrency))
    if rate is not None:
        yield Limit.on(scope, target, LimitValue.of(rate))
