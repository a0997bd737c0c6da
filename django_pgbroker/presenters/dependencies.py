"""Dependencies, as shown on the pages of jobs and run groups."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.domain.workflows.graph import EdgeDetail, EdgeStatus, JobLabel, describe_deferred_target
from django_pgbroker.operations.workflows.dependency_graph import SHOWN_EDGES, JobDependencies
from django_pgbroker.presenters.text import format_count, job_label, run_group_label
from django_pgbroker.presenters.values import (
    Badge,
    Joined,
    Label,
    Link,
    Section,
    SendSignal,
    Table,
    joined,
    limit_remark,
    name,
)

_TONES = {
    EdgeStatus.SATISFIED: "completed",
    EdgeStatus.RELEASED: "parked",
    EdgeStatus.HELD: "parked",
    EdgeStatus.WAITING: "scheduled",
    EdgeStatus.NOT_MET: "cancelled",
}


def dependency_sections(found: JobDependencies, tenant: str) -> list[Section]:
    parents = Table(
        (_("Depends on"), _("State"), _("Dependency status"), _("On failure"), _("Deadline"), _("Reason")),
        [
            (*_parent(edge, found, tenant), *edge_cells(edge), deadline_cell(edge), edge.reason)
            for edge in found.waits_for
        ],
        "dependency,state,status,on_failure,deadline,reason",
    )
    children = Table(
        (_("Job"), _("Job type"), _("State"), _("Dependency status"), _("On failure"), _("Reason")),
        [(*job_cells(edge.job_id, found.labels), *edge_cells(edge), edge.reason) for edge in found.waited_for_by],
        "job,type,state,status,on_failure,reason",
    )
    return [
        Section(_("Dependencies"), table=parents, remark=limit_remark(parents.rows, SHOWN_EDGES)),
        Section(_("Dependent jobs"), table=children, remark=limit_remark(children.rows, SHOWN_EDGES)),
    ]


def describe_unmet(unmet: int, found: JobDependencies) -> Joined | None:
    """Return the number of unmet dependencies, followed by the first three."""
    if not unmet:
        return None
    count = ngettext("%(count)s dependency", "%(count)s dependencies", unmet) % {"count": format_count(unmet)}
    edges = [edge for edge in found.waits_for if edge.status in {EdgeStatus.WAITING, EdgeStatus.HELD}][:3]
    named = [
        Joined("", [parent, " (", Label(state.label) if isinstance(state, Badge) else state, ")"])
        for parent, state in (_parent(edge, found) for edge in edges)
    ]
    return joined(": ", [count, joined(", ", [*named, "…" if unmet > len(named) > 0 else ""])])


def group_badge(state: GroupState) -> Badge:
    return Badge(state.label, "running" if state is GroupState.OPEN else "")


def edge_cells(edge: EdgeDetail) -> tuple[Badge, Label]:
    """Return the status and the failure policy of a dependency."""
    return Badge(edge.status.value, _TONES.get(edge.status, "")), Label(edge.on_failure.label)


def deadline_cell(edge: EdgeDetail) -> datetime | str | None:
    if edge.deadline_at is None and edge.deadline_seconds is not None and not edge.satisfied:
        return describe_unstarted(edge.deadline_seconds)
    return edge.deadline_at


def describe_unstarted(seconds: float) -> str:
    """Describe a relative deadline that hasn't started."""
    return _("%(duration)s, not started") % {"duration": describe_seconds(seconds)}


def job_cells(job_id: int, labels: Mapping[int, JobLabel]) -> tuple[Link, Any, Any]:
    """Return a job's name, type and state. Retention may have deleted the job."""
    label = labels.get(job_id)
    if label is None:
        return Link("job", job_id, job_label(job_id)), None, _("gone")
    given_name = label.name or label.key
    text = _("%(name)s (job %(id)s)") % {"name": given_name, "id": job_id} if given_name else job_label(job_id)
    return Link("job", job_id, text), name(label.job_type), Badge(label.state.label)


def _parent(edge: EdgeDetail, found: JobDependencies, tenant: str | None = None) -> tuple[Any, Any]:
    if edge.depends_on_job_id is not None:
        link, _job_type, state = job_cells(edge.depends_on_job_id, found.labels)
        return link, state
    if (group_id := edge.depends_on_group_id) is not None:
        group = found.groups.get(group_id)
        link = Link("rungroup", group_id, run_group_label(group.name if group else f"#{group_id}"))
        callback = None if edge.callback is None else Label(edge.callback.name.lower())
        return joined(", ", [link, callback]), group_badge(group.state) if group else _("gone")
    if edge.signal is None:
        return describe_deferred_target(edge.wanted or {}), _("not enqueued")
    signal = _("signal %(name)s") % {"name": edge.signal}
    if edge.sent_at:
        return signal, Badge("sent", "completed")
    state = Badge("not sent", "parked")
    if tenant and edge.status is EdgeStatus.WAITING:
        return signal, Joined("", [state, SendSignal(edge.signal, tenant)])
    return signal, state
