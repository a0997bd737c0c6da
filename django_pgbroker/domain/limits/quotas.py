"""The quotas that the ``QUEUES`` and ``TENANTS`` settings declare."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from django_pgbroker.domain.limits.tenant_settings import TenantSettings
from django_pgbroker.domain.queue_settings import QueueSettings

#: A limit of up to this many jobs is measured before every rejection, and for every enqueue unless that is slow.
EXACT_JOBS = 1_000
#: Assumed size of a job, to compare ``max_bytes`` with ``EXACT_JOBS``.
_BYTES_PER_JOB = 100


class Quota(NamedTuple):
    """A quota of the queue or tenant ``name``. ``kind`` is ``"queue"`` or an option of ``TENANTS``."""

    kind: str
    name: str
    maximum: int
    per_seconds: float | None = None


def is_large_quota(kind: str, maximum: int) -> bool:
    """Return whether a quota is too large to be measured for every enqueue."""
    return maximum > EXACT_JOBS * (_BYTES_PER_JOB if kind == "max_bytes" else 1)


def list_quotas(queues: Mapping[str, QueueSettings], tenants: Mapping[str, TenantSettings]) -> Iterator[Quota]:
    """Yield the quotas of each entry. Those of ``"*"`` are not repeated for the other tenants."""
    for name, queue in queues.items():
        if queue.max_pending:
            yield Quota("queue", name, queue.max_pending)
    for name, tenant in tenants.items():
        if tenant.max_pending:
            yield Quota("max_pending", name, tenant.max_pending)
        if tenant.max_bytes:
            yield Quota("max_bytes", name, tenant.max_bytes)
        if rate := tenant.enqueue_rate:
            yield Quota("enqueue_rate", name, int(rate.limit), rate.per_seconds)
