"""Format run groups as table rows and JSON."""

from typing import Any

from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy
from django_pgbroker.management.listing import write_moment
from django_pgbroker.operations.workflows.group_overview import GroupOverview

GROUP_HEAD = ("id", "group", "tenant", "state", "done", "members", "created", "marks", "culprit")


def group_row(overview: GroupOverview) -> tuple[str, ...]:
    """Return the cells for ``GROUP_COLUMNS``."""
    return (
        str(overview.pk),
        overview.group.name,
        overview.group.tenant.name,
        overview.state.label,
        f"{int(overview.counts.percent)}%",
        overview.sentence,
        write_moment(overview.group.created_at),
        ", ".join(overview.marks),
        f"job {overview.counts.culprit_id}" if overview.counts.culprit_id else "",
    )


def encode_group(overview: GroupOverview) -> dict[str, Any]:
    """Return the documented JSON object for a run group."""
    group, counts = overview.group, overview.counts
    return {
        "id": overview.pk,
        "name": group.name,
        "tenant": group.tenant.name,
        "state": overview.state.label,
        "policy": CompletionPolicy(group.completion_policy).label,
        "threshold": group.threshold,
        "needs": overview.need,
        "members": counts.members,
        "open": counts.open,
        "completed": counts.completed,
        "failed": counts.failed,
        "cancelled": counts.cancelled,
        "expired": counts.expired,
        "is_counted": counts.is_exact,
        "is_unsealed": overview.is_unsealed,
        "is_overdue": overview.is_overdue,
        "parent": group.parent_id,
        "culprit": counts.culprit_id,
        "reason": group.reason,
        "created_at": group.created_at,
        "created_by": group.created_by,
        "sealed_at": group.sealed_at,
        "seal_by": group.seal_by,
        "finished_at": group.finished_at,
        "ended_at": group.ended_at,
    }
