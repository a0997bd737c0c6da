"""Format run groups as table rows and JSON."""

from typing import Any

from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy
from django_pgbroker.management.listing import write_moment
from django_pgbroker.operations.workflows.group_overview import GroupOverview

GROUP_HEAD = ("id", "group", "tenant", "state", "done", "members", "created", "marks", "culprit")


def group_row(each: GroupOverview) -> tuple[str, ...]:
    """Return the cells for ``GROUP_COLUMNS``."""
    return (
        str(each.pk),
        each.group.name,
        each.group.tenant.name,
        each.state.label,
        f"{int(each.counts.percent)}%",
        each.sentence,
        write_moment(each.group.created_at),
        ", ".join(each.marks),
        f"job {each.counts.culprit_id}" if each.counts.culprit_id else "",
    )


def encode_group(each: GroupOverview) -> dict[str, Any]:
    """Return the documented JSON object for a run group."""
    group, counts = each.group, each.counts
    return {
        "id": each.pk,
        "name": group.name,
        "tenant": group.tenant.name,
        "state": each.state.label,
        "policy": CompletionPolicy(group.completion_policy).label,
        "threshold": group.threshold,
        "needs": each.need,
        "members": counts.members,
        "open": counts.open,
        "completed": counts.completed,
        "failed": counts.failed,
        "cancelled": counts.cancelled,
        "expired": counts.expired,
        "is_counted": counts.is_exact,
        "is_unsealed": each.is_unsealed,
        "is_overdue": each.is_overdue,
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
