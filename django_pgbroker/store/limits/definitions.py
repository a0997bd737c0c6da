"""Store the limits that the code declares or operators set, and the quotas and rules that ``pgbroker.enqueue`` reads.

The job types, queues and tenants that limits apply to must have rows already.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from django_pgbroker.domain.limits.declared import Limit, LimitValue
from django_pgbroker.domain.limits.quotas import Quota, is_large_quota
from django_pgbroker.domain.limits.renames import NamedLimit, list_renames
from django_pgbroker.domain.limits.rules import LimitKind, LimitScope
from django_pgbroker.registry import registry
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.enqueue import write_json
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.pauses import end_pauses, find_pausing_limits


def has_limits(gateway: CallerGateway) -> bool:
    """Return whether any limit or fair queue is stored."""
    return bool(gateway.fetch("has_limits")[0][0])


def lock_limits(gateway: CallerGateway) -> None:
    """Wait for concurrent changes to limits. Call this first in any transaction that changes them."""
    gateway.fetch("lock_limits")


def declare_limits(gateway: CallerGateway, limits: Collection[Limit], owner: str) -> None:
    """Make the stored limits of ``owner`` and the registered job types match ``limits``. Operators' values stay."""
    _follow_renames(gateway, limits)
    params = {"limits": _limits_as_json(limits), "owner": owner, "job_types": array_of_texts(registry.names())}
    pausing = find_pausing_limits(gateway)
    for name in ("declare_limits", "attach_limits", "undeclare_limits", "count_running_jobs"):
        gateway.execute(name, params)
    end_pauses(gateway, pausing - find_pausing_limits(gateway))


def find_missing_limits(gateway: CallerGateway, limits: Collection[Limit]) -> list[Limit]:
    """Return those of these limits of job types that aren't stored."""
    stored = {(each.name, each.kind) for each in _find_job_type_limits(gateway)}
    return [each for each in limits if (each.name, each.value.kind) not in stored]


def add_limits(gateway: CallerGateway, limits: Collection[Limit], owner: str) -> None:
    """Like ``declare_limits()`` for rate limits, but remove no other limit."""
    for name in ("declare_limits", "attach_limits"):
        gateway.execute(name, {"limits": _limits_as_json(limits), "owner": owner})


def _follow_renames(gateway: CallerGateway, declared: Collection[Limit]) -> None:
    """Give limits the current names of their job types, and apply an operator's limit to all names of its job type."""
    stored, known = _find_job_type_limits(gateway), {*registry.names()}
    limited = {name for limit in stored for name in limit.job_types}
    for job_type in registry.all():
        if limited.isdisjoint(job_type.names):
            continue
        for limit, name, replaced in list(list_renames(job_type.names, stored, declared, known)):
            gateway.execute("rename_limit", {"id": limit.id, "name": name, "replaced": array_of_integers(replaced)})
            stored = _find_job_type_limits(gateway)
    undeclared = {(each.name, each.kind) for each in stored} - {(each.name, each.value.kind) for each in declared}
    if incomplete := [
        Limit.on(LimitScope.JOB_TYPES, each.name, LimitValue(LimitKind(each.kind), 0))
        for each in stored
        if (each.name, each.kind) in undeclared and each.name in known
        if not {*registry.names_of(each.name)} <= {*each.job_types}
    ]:
        gateway.execute("attach_limits", {"limits": _limits_as_json(incomplete)})


def _find_job_type_limits(gateway: CallerGateway) -> list[NamedLimit]:
    return [NamedLimit(*row) for row in gateway.fetch("find_job_type_limits")]


def override_limit(gateway: CallerGateway, limit: Limit, actor: str) -> int:
    """Put ``limit.value`` into effect and return the limit's ID. The scope and the target only apply to a new limit."""
    params = {"limits": _limits_as_json([limit]), "actor": actor}
    [(limit_id, is_new)] = gateway.fetch("override_limit", params)
    if is_new:
        gateway.execute("attach_limits", params)
        gateway.execute("count_running_jobs")
    return int(limit_id)


def reset_limit(gateway: CallerGateway, limit_id: int) -> None:
    """Return a limit to its declared values, or remove it if it has none."""
    gateway.execute("reset_limit", {"id": limit_id})
    gateway.execute("count_running_jobs")


def _limits_as_json(limits: Iterable[Limit]) -> str:
    return write_json(
        [
            {**limit._asdict(), **limit.value._asdict(), "target": target}
            for limit in limits
            for target in _list_targets(limit)
        ]
    )


def _list_targets(limit: Limit) -> tuple[str, ...]:
    """A job type's limits also apply to the jobs that are stored under its aliases."""
    return registry.names_of(limit.target) if limit.scope is LimitScope.JOB_TYPES else (limit.target,)


def store_enqueue_rules(
    gateway: CallerGateway,
    owner: str,
    quotas: Iterable[Quota],
    rules: Mapping[str, Mapping[str, Any] | None],
    defaults: Mapping[str, Mapping[str, Any]],
) -> None:
    """Replace the quotas of ``owner`` and the values of these job types. Nothing is locked unless they changed."""
    rows = [each._asdict() | {"is_large": is_large_quota(each.kind, each.maximum)} for each in quotas]
    params = {"owner": owner, "quotas": write_json(rows), "rules": write_json(rules), "defaults": write_json(defaults)}
    with gateway.all_or_nothing(read_committed=True):
        if gateway.fetch("has_changed_enqueue_rules", params)[0][0]:
            lock_limits(gateway)
            for name in ("delete_enqueue_quotas", "insert_enqueue_quotas", "set_enqueue_rules"):
                gateway.execute(name, params)
