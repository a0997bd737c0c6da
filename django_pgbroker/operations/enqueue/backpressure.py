"""Reject new jobs that would exceed a queue's ``max_pending`` or a tenant's quotas."""

import json
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from django.core.signals import setting_changed

from django_pgbroker.conf import Settings, get_settings
from django_pgbroker.domain.errors import QueueFull, QuotaExceeded
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.limits.quotas import is_large_quota
from django_pgbroker.runtime.clocks import read_uptime
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.quotas import find_enqueue_delay, measure

_SLOW_SECONDS = 0.02
#: A process reuses a measurement for this multiple of the time it took, so it spends about 5% of its time measuring.
REUSE_FACTOR = 20
_MAX_REUSE_SECONDS = 5
_MAX_MEASUREMENTS = 10_000

_STATEMENTS = {
    "queue": "count_queue_depth",
    "max_pending": "count_tenant_jobs",
    "max_bytes": "count_tenant_bytes",
    "enqueue_rate": "count_recent_enqueues",
}


class Demand(NamedTuple):
    """The amount that one call adds to a quota of the queue or tenant ``name``. Only a rate has a ``period``."""

    quota: str
    name: str
    limit: int
    amount: int
    period: float | None = None


@dataclass
class _Measurement:
    used: int
    valid_until: float


_measurements: dict[tuple[str, str, str], _Measurement] = {}


def list_demands(jobs: Sequence[NewJob], settings: Settings) -> Iterator[Demand]:
    """Yield what the jobs add to each configured quota."""
    counted = [job for job in jobs if not job.ignores_quotas]
    for queue, count in Counter(job.spec.queue for job in counted).items():
        declared = (settings.queues or {}).get(queue)
        if declared and declared.max_pending:
            yield Demand("queue", queue, declared.max_pending, count)
    by_tenant = defaultdict(list)
    for job in counted:
        by_tenant[job.spec.tenant].append(job)
    for tenant, tenant_jobs in by_tenant.items():
        quotas = settings.tenant(tenant)
        if quotas.max_pending:
            yield Demand("max_pending", tenant, quotas.max_pending, len(tenant_jobs))
        if quotas.max_bytes:
            yield Demand("max_bytes", tenant, quotas.max_bytes, sum(map(_stored_size, tenant_jobs)))
        if rate := quotas.enqueue_rate:
            yield Demand("enqueue_rate", tenant, int(rate.limit), len(tenant_jobs), rate.per_seconds)


def check_moved_jobs(gateway: CallerGateway, new: Sequence[NewJob], moved: Sequence[NewJob]) -> None:
    """Check the queue limits for jobs that a duplicate moves. They are new to their queue, but not to their tenant."""
    if moved:
        demands = list_demands([*new, *moved], get_settings())
        check_quotas(gateway, [demand for demand in demands if demand.quota == "queue"])


def check_quotas(gateway: CallerGateway, demands: Sequence[Demand]) -> None:
    """Raise ``QueueFull`` or ``QuotaExceeded`` unless all demands fit. Takes no locks."""
    for demand in demands:
        excess = _find_usage(gateway, demand) + demand.amount - demand.limit
        if excess <= 0:
            continue
        if demand.quota == "queue":
            raise QueueFull(demand.name, demand.limit, demand.amount)
        retry_after = None
        if demand.period is not None and demand.amount <= demand.limit:
            retry_after = find_enqueue_delay(gateway, demand.name, excess)
        raise QuotaExceeded(demand.name, demand.quota, demand.limit, demand.amount, retry_after)


def record_usage(gateway: CallerGateway, demands: Sequence[Demand]) -> None:
    """Count jobs that have just been inserted."""
    for demand in demands:
        if demand.period is not None:
            gateway.execute("record_enqueues", {"name": demand.name, "jobs": demand.amount, "period": demand.period})
        if measurement := _measurements.get((gateway.alias, demand.quota, demand.name)):
            measurement.used += demand.amount


def _find_usage(gateway: CallerGateway, demand: Demand) -> int:
    key, started = (gateway.alias, demand.quota, demand.name), read_uptime()
    is_large = is_large_quota(demand.quota, demand.limit)
    measurement = _measurements.get(key)
    if (
        measurement
        and started < measurement.valid_until
        and (is_large or measurement.used + demand.amount <= demand.limit)
    ):
        return measurement.used
    is_shared = demand.quota == "queue" and get_settings().tenancy
    statement = "count_shared_queue_depth" if is_shared else _STATEMENTS[demand.quota]
    used = measure(gateway, statement, demand.name, demand.limit)
    seconds = read_uptime() - started
    _measurements.pop(key, None)
    if is_large or seconds > _SLOW_SECONDS:
        if len(_measurements) >= _MAX_MEASUREMENTS:
            _measurements.clear()
        _measurements[key] = _Measurement(used, read_uptime() + min(seconds * REUSE_FACTOR, _MAX_REUSE_SECONDS))
    return used


def _stored_size(job: NewJob) -> int:
    """Return the size of the arguments as PostgreSQL prints them, with a space after each comma and colon."""
    return len(json.dumps(json.loads(job.arguments), ensure_ascii=False).encode())


def _clear_measurements(**_: object) -> None:
    _measurements.clear()


setting_changed.connect(_clear_measurements)
