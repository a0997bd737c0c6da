"""Store the limits that the code declares and those that operators set. The targets' rows must exist."""

from collections.abc import Iterable

from django_pgbroker.domain.limits.declared import Limit
from django_pgbroker.domain.limits.rules import LimitScope
from django_pgbroker.registry import registry
from django_pgbroker.store.arrays import array_of_texts
from django_pgbroker.store.enqueue import write_json
from django_pgbroker.store.gateway import CallerGateway


def has_limits(gateway: CallerGateway) -> bool:
    """Return whether any declared limit or fair queue is stored."""
    return bool(gateway.fetch("has_limits")[0][0])


def lock_limits(gateway: CallerGateway) -> None:
    """Wait for other changes of limits. Call this first in the transaction of each function below."""
    gateway.fetch("lock_limits")


def declare_limits(gateway: CallerGateway, limits: Iterable[Limit], owner: str) -> None:
    """Make the stored limits of ``owner`` and the registered job types match ``limits``. Operators' values stay."""
    params = {"limits": _write(limits), "owner": owner, "job_types": array_of_texts(registry.names())}
    for name in ("declare_limits", "attach_limits", "undeclare_limits", "count_running_jobs"):
        gateway.execute(name, params)


def override_limit(gateway: CallerGateway, limit: Limit, actor: str) -> int:
    """Put ``limit.value`` into effect and return the limit's ID. The scope and the target only apply to a new limit."""
    params = {"limits": _write([limit]), "actor": actor}
    [(limit_id, is_new)] = gateway.fetch("override_limit", params)
    if is_new:
        gateway.execute("attach_limits", params)
        gateway.execute("count_running_jobs")
    return int(limit_id)


def reset_limit(gateway: CallerGateway, limit_id: int) -> None:
    """Return a limit to its declared values, or remove it if it has none."""
    gateway.execute("reset_limit", {"id": limit_id})
    gateway.execute("count_running_jobs")


def _write(limits: Iterable[Limit]) -> str:
    return write_json(
        [
            {**limit._asdict(), **limit.value._asdict(), "target": target}
            for limit in limits
            for target in _list_targets(limit)
        ]
    )


def _list_targets(limit: Limit) -> tuple[str, ...]:
    """A job type's limits also apply to the jobs that are stored under its aliases."""
    job_type = registry.find(limit.target) if limit.scope is LimitScope.JOB_TYPES else None
    return (job_type.name, *job_type.aliases) if job_type else (limit.target,)
