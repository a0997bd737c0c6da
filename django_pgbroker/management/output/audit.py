"""Format audit log entries as table rows and JSON."""

import json
from typing import Any

from django_pgbroker.management.output.text import format_time
from django_pgbroker.models import AuditEntry
from django_pgbroker.operations.queries.audit_log import read_changes

AUDIT_COLUMNS = ("id", "time", "actor", "source", "action", "count", "target", "reason", "change")

#: Longer lists of IDs are truncated.
_MAX_NAMED = 10


def encode_entry(entry: AuditEntry) -> dict[str, Any]:
    """Return the documented JSON object for an entry."""
    before, after = read_changes(entry)
    return {
        "id": entry.pk,
        "occurred_at": entry.occurred_at,
        "actor": entry.actor,
        "source": entry.source,
        "action": entry.action,
        "target": entry.target,
        "reason": entry.reason,
        "before": before,
        "after": after,
        "count": entry.count,
        "tenant": entry.tenant.name if entry.tenant else None,
    }


def audit_row(entry: AuditEntry) -> tuple[str, ...]:
    """Return the cells for ``AUDIT_COLUMNS``."""
    source = "maintenance" if entry.source == "duty" else entry.source
    return (
        str(entry.pk),
        format_time(entry.occurred_at),
        entry.actor,
        source,
        entry.action,
        str(entry.count),
        _describe_target(entry.target),
        entry.reason or "",
        _describe_change(entry),
    )


def _describe_target(target: Any) -> str:
    """Format a target, truncating long lists. The JSON output has the complete target."""
    if not isinstance(target, dict):
        return json.dumps(target, ensure_ascii=False)
    parts = []
    for name, value in target.items():
        if isinstance(value, list) and len(value) > _MAX_NAMED:
            parts.append(f"{name} {', '.join(map(str, value[:_MAX_NAMED]))} and {len(value) - _MAX_NAMED:,} more")
        elif isinstance(value, list):
            parts.append(f"{name} {', '.join(map(str, value))}")
        else:
            parts.append(f"{name} {value if isinstance(value, str | int) else json.dumps(value, ensure_ascii=False)}")
    return "; ".join(parts)


def _describe_change(entry: AuditEntry) -> str:
    """Return ``before -> after``, both as JSON."""
    before, after = (json.dumps(value or {}, ensure_ascii=False) for value in read_changes(entry))
    return f"{before} -> {after}"
