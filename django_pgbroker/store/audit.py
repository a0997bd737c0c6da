"""Write the audit log."""

import json
from collections.abc import Mapping
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.store.gateway import CallerGateway


def write_audit(
    gateway: CallerGateway,
    *,
    actor: str,
    source: str,
    action: str,
    target: Mapping[str, Any],
    reason: str | None = None,
    before: Mapping[str, Any] | None = None,
    after: Mapping[str, Any] | None = None,
    count: int = 1,
    tenant_id: int | None = None,
    tenant: str | None = None,
) -> None:
    """Append an audit entry. Call this in the transaction of the action.

    Args:
        target: The object of the action, such as ``{"jobs": [7]}``, ``{"queue": "mail"}`` or ``{"worker": 3}``.
        before, after: The changed values. They must be strict JSON.
        count: The number of objects changed.
        tenant_id: The tenant of the objects, if they all have the same one.
        tenant: The tenant's name instead of its ID. The default tenant is recorded only with ``TENANCY`` on.
    """
    gateway.execute(
        "write_audit",
        {
            "actor": actor,
            "source": source,
            "action": action,
            "target": json.dumps(target, ensure_ascii=False),
            "reason": reason,
            "before": None if before is None else json.dumps(before, ensure_ascii=False),
            "after": None if after is None else json.dumps(after, ensure_ascii=False),
            "count": count,
            "tenant_id": tenant_id,
            "tenant": tenant if get_settings().tenancy or tenant != DEFAULT_TENANT else None,
        },
    )
