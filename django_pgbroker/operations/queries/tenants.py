"""Read the job counts and the limits of tenants, with a bounded amount of work for each."""

from collections import Counter
from collections.abc import Sequence
from typing import Any, NamedTuple

from django_pgbroker.domain.limits.rules import LimitKind, LimitScope
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job, Limit
from django_pgbroker.models.workers import AWAITS_RECOVERY
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.queries.queue_status import Depth
from django_pgbroker.store.arrays import array_of_integers

#: The most waiting jobs and dead letters that are counted for each tenant.
MAX_COUNTED = 1_000

#: The most rows that are read where no index is by tenant: for running jobs, and for the tenant ``default``.
MAX_SHARED = 20_000

#: The ``target_id`` of the limits of ``tenant:*``.
_EVERY_TENANT = 0


class TenantStatus(NamedTuple):
    """A tenant's jobs, and the ``Limit`` rows in effect: its own, or else those of ``tenant:*``."""

    waiting: Depth
    running: Depth
    dead: Depth
    limits: dict[LimitKind, Any]
    #: The number of claimed jobs that await recovery. They don't count as running.
    unrecovered: int


def read_tenant_statuses(ids: Sequence[int], using: str) -> dict[int, TenantStatus]:
    """Return the status of each tenant by ID, with three queries."""
    rows = Limit.objects.using(using).filter(scope=LimitScope.TENANT, target_id__in=[_EVERY_TENANT, *ids])
    limits: dict[int, dict[LimitKind, Any]] = {}
    for limit in rows.order_by():
        limits.setdefault(limit.target_id, {})[LimitKind(limit.kind)] = limit
    params = {"ids": array_of_integers(ids), "bound": MAX_COUNTED + 1, "shared": MAX_SHARED}
    claimed = Job.objects.using(using).filter(state=JobState.RUNNING).annotate(is_lost=AWAITS_RECOVERY).order_by("id")
    lost = Counter(pk for pk, is_lost in claimed.values_list("tenant_id", "is_lost")[:MAX_SHARED] if is_lost)
    statuses = {}
    for pk, *counts in open_caller_gateway(using).fetch("count_jobs_of_tenants", params):
        waiting, running, dead = (
            Depth(jobs if is_exact else min(jobs, MAX_COUNTED), is_exact)
            for jobs, is_exact in zip(counts[::2], counts[1::2], strict=True)
        )
        running = running._replace(jobs=max(running.jobs - lost[pk], 0))
        statuses[pk] = TenantStatus(
            waiting, running, dead, limits.get(_EVERY_TENANT, {}) | limits.get(pk, {}), lost[pk]
        )
    return statuses
