"""Store the quotas and the rules of job types that the SQL function ``pgbroker.enqueue`` reads."""

from collections.abc import Iterable, Mapping
from typing import Any

from django_pgbroker.domain.limits.quotas import Quota, is_large_quota
from django_pgbroker.store.enqueue import write_json
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.definitions import lock_limits


def store_enqueue_rules(
    gateway: CallerGateway, owner: str, quotas: Iterable[Quota], rules: Mapping[str, Mapping[str, Any] | None]
) -> None:
    """Replace the quotas of ``owner`` and the rules of these job types. Nothing is locked unless they have changed."""
    rows = [each._asdict() | {"is_large": is_large_quota(each.kind, each.maximum)} for each in quotas]
    params = {"owner": owner, "quotas": write_json(rows), "rules": write_json(rules)}
    with gateway.all_or_nothing(read_committed=True):
        if gateway.fetch("has_changed_enqueue_rules", params)[0][0]:
            lock_limits(gateway)
            for name in ("delete_enqueue_quotas", "insert_enqueue_quotas", "set_enqueue_rules"):
                gateway.execute(name, params)
