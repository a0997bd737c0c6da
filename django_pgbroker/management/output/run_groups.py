"""Format run groups as table rows, detail pages and JSON."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy, GroupState
from django_pgbroker.domain.workflows.graph import EdgeDetail, JobLabel
from django_pgbroker.management.output.audit import encode_entry
from django_pgbroker.management.output.jobs import describe_state
from django_pgbroker.management.output.rendering import write_page
from django_pgbroker.management.output.text import format_time
from django_pgbroker.operations.workflows.group_overview import GroupDetail, GroupOverview
from django_pgbroker.presenters.run_groups import run_group_sections

GROUP_COLUMNS = ("id", "group", "tenant", "state", "done", "members", "created", "flags", "root cause")


def group_row(overview: GroupOverview) -> tuple[str, ...]:
    """Return the cells for ``GROUP_COLUMNS``."""
    return (
        str(overview.pk),
        overview.group.name,
        overview.group.tenant.name,
        overview.state.label,
        f"{100 if overview.state is GroupState.COMPLETED else int(overview.counts.percent)}%",
        overview.sentence,
        format_time(overview.group.created_at),
        ", ".join(overview.flags),
        f"job {overview.counts.root_cause_id}" if overview.counts.root_cause_id else "",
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
        "needs": overview.requirement,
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
        "culprit": counts.root_cause_id,
        "reason": group.reason,
        "created_at": group.created_at,
        "created_by": group.created_by,
        "sealed_at": group.sealed_at,
        "seal_by": group.seal_by,
        "finished_at": group.finished_at,
        "ended_at": group.ended_at,
    }


def encode_group_detail(detail: GroupDetail, history: Sequence[Any]) -> dict[str, Any]:
    """Return the documented JSON object for ``show``."""
    return {
        **encode_group(detail.overview),
        "open_by_state": {state.label: count for state, count in detail.open_by_state.items()},
        "is_open_exact": detail.is_open_exact,
        "open_members": [_encode_member(job) for job in detail.open_members],
        "dead_members": [_encode_member(job) for job in detail.dead_members],
        "nested": [encode_group(each) for each in detail.nested],
        "callbacks": [_encode_edge(edge, detail.labels) for edge in detail.callbacks],
        "waiting": [_encode_edge(edge, detail.labels) for edge in detail.waiting],
        "audit": [encode_entry(entry) for entry in history],
    }


def write_group_detail(out: OutputWrapper, detail: GroupDetail, history: Sequence[Any]) -> None:
    identity = [("group", f"{detail.overview.group.name} (#{detail.overview.pk})")]
    write_page(
        out, partial(run_group_sections, detail), identity=identity, history=history, next_steps=_next_steps(detail)
    )


def _next_steps(detail: GroupDetail) -> list[str]:
    command = f"manage.py pgbroker_groups {{}} '#{detail.overview.pk}'"
    steps = [command.format("graph")]
    counts = detail.overview.counts
    if detail.overview.is_unsealed:
        steps.append(command.format("seal") + " --reason 'all jobs added'")
    if counts.finished - counts.completed:
        steps.append(command.format("redrive") + " --reason 'fixed' --dry-run")
    if counts.open or detail.overview.is_unsealed:
        steps.append(command.format("cancel") + " --reason 'wrong data' --dry-run")
    return steps


def _encode_member(job: Any) -> dict[str, Any]:
    return {
        "id": job.pk,
        "state": describe_state(job),
        "type": job.job_type.name,
        "queue": job.queue.name,
        "created_at": job.created_at,
        "error": getattr(job, "error_message", None),
        "group": job.run_group_id,
    }


def _encode_edge(edge: EdgeDetail, labels: Mapping[int, JobLabel]) -> dict[str, Any]:
    label = labels.get(edge.job_id)
    return {
        "job": edge.job_id,
        "type": label.job_type if label else None,
        "state": label.state.label if label else None,
        "name": (label.name or label.key) if label else None,
        "callback": edge.callback.name.lower() if edge.callback else None,
        "standing": edge.status.value,
        "on_failure": edge.on_failure.label,
        "deadline_at": edge.deadline_at,
        "deadline_seconds": edge.deadline_seconds,
        "reason": edge.reason,
    }
