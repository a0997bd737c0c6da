"""Everything about one run group, as text or as JSON. Printed by ``pgbroker_groups show``."""

from collections.abc import Mapping, Sequence
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.workflows.edges import Edge, JobLabel
from django_pgbroker.management.audit_rows import AUDIT_HEAD, audit_row, encode_entry
from django_pgbroker.management.group_rows import GROUP_HEAD, encode_group, group_row
from django_pgbroker.management.job_rows import describe_error, describe_state
from django_pgbroker.management.listing import write_facts, write_moment, write_rows
from django_pgbroker.operations.workflows.group_overview import GroupDetail

_MEMBER_HEAD = ("job", "state", "type", "queue", "created", "error")
_EDGE_HEAD = ("job", "type", "state", "runs when", "status", "on failure", "deadline", "reason")


def encode_group_detail(detail: GroupDetail, acts: Sequence[Any]) -> dict[str, Any]:
    """The group with all keys that the reference documents."""
    return {
        **encode_group(detail.overview),
        "open_by_state": {state.label: count for state, count in detail.open_by_state.items()},
        "is_open_exact": detail.is_open_exact,
        "open_members": [_encode_member(job) for job in detail.open_members],
        "dead_members": [_encode_member(job) for job in detail.dead_members],
        "nested": [encode_group(each) for each in detail.nested],
        "callbacks": [_encode_edge(edge, detail.labels) for edge in detail.callbacks],
        "waiting": [_encode_edge(edge, detail.labels) for edge in detail.waiting],
        "audit": [encode_entry(entry) for entry in acts],
    }


def write_group_detail(out: OutputWrapper, detail: GroupDetail, acts: Sequence[Any]) -> None:
    """Print the group: facts, members, groups within it, callbacks, what waits, what was done, what to do next."""
    write_facts(out, _list_facts(detail))
    for title, jobs in (("Dead members", detail.dead_members), ("Unfinished members", detail.open_members)):
        if jobs:
            out.write(f"\n{title} (newest first):")
            write_rows(out, _MEMBER_HEAD, [_member_row(job) for job in jobs])
    if detail.nested:
        out.write("\nNested groups (newest first):")
        write_rows(out, GROUP_HEAD, [group_row(each) for each in detail.nested])
    for title, edges in (("Callbacks", detail.callbacks), ("Dependent jobs", detail.waiting)):
        if edges:
            out.write(f"\n{title}:")
            write_rows(out, _EDGE_HEAD, [_edge_row(edge, detail.labels) for edge in edges])
    if acts:
        out.write("\nAudit log (newest first):")
        write_rows(out, AUDIT_HEAD, [audit_row(entry) for entry in acts])
    out.write("\nNext steps:")
    out.write("\n".join(f"  {line}" for line in _next_steps(detail)))


def _list_facts(detail: GroupDetail) -> list[tuple[str, str]]:
    overview, group = detail.overview, detail.overview.group
    states = ", ".join(f"{count:,} {state.label}" for state, count in detail.open_by_state.items())
    facts = [
        ("group", f"{group.name} (#{group.pk})"),
        ("state", ", ".join([overview.state.label, *overview.marks])),
        ("members", overview.sentence),
        ("unfinished", states if detail.is_open_exact else f"{states} (first 10,000 only)"),
        ("tenant", group.tenant.name),
        ("parent group", f"{group.parent.name} (#{group.parent_id})" if group.parent else ""),
        ("root cause", f"job {overview.counts.culprit_id}" if overview.counts.culprit_id else ""),
        ("reason", group.reason or ""),
        ("created", write_moment(group.created_at)),
        ("created by", group.created_by or ""),
        ("sealed", write_moment(group.sealed_at)),
        ("seal deadline", write_moment(group.seal_by) if overview.is_unsealed else ""),
        ("outcome decided", write_moment(group.finished_at)),
        ("all finished", write_moment(group.ended_at)),
    ]
    return [(name, text) for name, text in facts if text]


def _next_steps(detail: GroupDetail) -> list[str]:
    command = f"manage.py pgbroker_groups {{}} '#{detail.overview.pk}'"
    steps = [command.format("graph")]
    counts = detail.overview.counts
    if detail.overview.is_unsealed:
        steps.append(command.format("seal") + " --reason 'all jobs added'")
    if counts.ended - counts.completed:
        steps.append(command.format("redrive") + " --reason 'fixed' --dry-run")
    if counts.open or detail.overview.is_unsealed:
        steps.append(command.format("cancel") + " --reason 'wrong data' --dry-run")
    return steps


def _member_row(job: Any) -> tuple[str, ...]:
    return (
        str(job.pk),
        describe_state(job),
        job.job_type.name,
        job.queue.name,
        write_moment(job.created_at),
        describe_error(getattr(job, "error_class", None), getattr(job, "error_message", None)),
    )


def _encode_member(job: Any) -> dict[str, Any]:
    return {
        "id": job.pk,
        "state": describe_state(job),
        "type": job.job_type.name,
        "queue": job.queue.name,
        "created_at": job.created_at,
        "error": getattr(job, "error_message", None),
    }


def _edge_row(edge: Edge, labels: Mapping[int, JobLabel]) -> tuple[str, ...]:
    label = labels.get(edge.job_id)
    return (
        str(edge.job_id),
        label.job_type if label else "",
        label.state.label if label else "gone",
        edge.callback.name.lower() if edge.callback else "completed",
        edge.standing.value,
        edge.on_failure.label,
        write_moment(edge.deadline_at),
        edge.reason or "",
    )


def _encode_edge(edge: Edge, labels: Mapping[int, JobLabel]) -> dict[str, Any]:
    label = labels.get(edge.job_id)
    return {
        "job": edge.job_id,
        "type": label.job_type if label else None,
        "state": label.state.label if label else None,
        "name": (label.name or label.key) if label else None,
        "callback": edge.callback.name.lower() if edge.callback else None,
        "standing": edge.standing.value,
        "on_failure": edge.on_failure.label,
        "deadline_at": edge.deadline_at,
        "reason": edge.reason,
    }
