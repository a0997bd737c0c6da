"""The page of a run group."""

import re
from collections.abc import Sequence
from typing import Any

from django.utils.translation import gettext as _

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.graph import EdgeDetail
from django_pgbroker.operations.workflows.group_overview import MAX_COUNTED, SHOWN_ROWS, GroupDetail, GroupOverview
from django_pgbroker.presenters.dependencies import deadline_cell, edge_cells, group_badge, job_cells
from django_pgbroker.presenters.text import format_count
from django_pgbroker.presenters.values import (
    Badge,
    Bar,
    Field,
    Joined,
    Label,
    Link,
    ListLink,
    Section,
    Table,
    error_excerpt,
    job_badge,
    job_link,
    joined,
    limit_remark,
    name,
    named_link,
    optional,
    without_repeats,
)

#: Matches the UUID in the name of an unnamed chain or group. Its first eight digits are usually unique.
_UUID = re.compile(r"([0-9a-f]{8})(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def run_group_sections(detail: GroupDetail) -> list[Section]:
    overview, group = detail.overview, detail.overview.group
    times = [
        (_("Created"), group.created_at),
        (_("Created by"), group.created_by),
        (_("Sealed"), group.sealed_at),
        *optional((_("Seal deadline"), group.seal_by if overview.is_unsealed else None)),
        (_("Outcome decided"), group.finished_at),
        (_("Finished"), group.ended_at),
    ]
    dead, unfinished = detail.dead_members, detail.open_members
    lists = [
        ListLink("job", {"run_group": group.pk}, _("View waiting and running jobs")),
        ListLink("archivedjob", {"run_group": group.pk}, _("View finished jobs")),
    ]
    remark = _describe_shown(unfinished, overview.counts.open)
    if not (unfinished or _count_open_in_nested(detail)):
        remark = _("There are no unfinished jobs.")
    dead_remark = _describe_shown(dead, overview.counts.failed) if dead else ""
    return [
        Section(_("Run group"), _fields(detail)),
        Section(_("Timing"), times),
        _members(_("Dead letters"), dead, group, dead_remark, "view_deadletter"),
        _members(_("Unfinished jobs"), unfinished, group, joined(" ", [remark, Joined(" · ", lists)]), "view_job"),
        _dependents(_("Callbacks"), detail.callbacks, detail),
        _dependents(_("Dependent jobs"), detail.waiting, detail),
        _nested(detail.nested),
    ]


def shorten_group_name(name: str) -> str:
    return _UUID.sub(r"\1…", name)


def group_status(overview: GroupOverview) -> Joined:
    return Joined(" ", [group_badge(overview.state), *_flags(overview)])


def group_bar(overview: GroupOverview) -> Bar | None:
    return Bar(overview.counts.percent, counts=overview.counts) if overview.counts.members else None


def _flags(overview: GroupOverview) -> list[Badge]:
    return [Badge(flag, "failed" if flag == "overdue" else "parked") for flag in overview.flags]


def _count_open_in_nested(detail: GroupDetail) -> int:
    if not (detail.nested and detail.is_open_exact and detail.overview.counts.is_exact):
        return 0
    return max(detail.overview.counts.open - sum(detail.open_by_state.values()), 0)


def _link_members(group: Any, state: JobState, count: int) -> ListLink:
    return ListLink("job", {"run_group": group.pk, "state": state.value}, format_count(count), str(count))


def _fields(detail: GroupDetail) -> list[Field]:
    overview, group = detail.overview, detail.overview.group
    own = [
        Joined(" ", [_link_members(group, state, count), Badge(state.label)])
        for state, count in detail.open_by_state.items()
    ]
    nested = _count_open_in_nested(detail)
    counts = joined(", ", [*own, _("%(count)s in nested groups") % {"count": format_count(nested)} if nested else ""])
    bound = "" if detail.is_open_exact else _("(of the first %(total)s)") % {"total": format_count(MAX_COUNTED)}
    return [
        (_("State"), group_status(overview)),
        (_("Progress"), group_bar(overview)),
        (_("Members"), overview.sentence),
        (_("Unfinished"), joined(" ", [counts, bound])),
        (_("Tenant"), group.tenant.name),
        (_("Parent group"), named_link("rungroup", group.parent)),
        *optional((_("Root cause"), job_link(overview.counts.root_cause_id)), (_("Reason"), group.reason)),
    ]


def _describe_shown(jobs: Sequence[Any], total: int) -> str:
    if len(jobs) >= total:
        return limit_remark(jobs, SHOWN_ROWS)
    return _("Showing %(count)s of %(total)s.") % {"count": len(jobs), "total": format_count(total)}


def _members(title: str, jobs: Sequence[Any], group: Any, remark: Any, permission: str) -> Section:
    rows = []
    errors = (error_excerpt(job.error_class, job.error_message) if job.state == JobState.DEAD else None for job in jobs)
    for job, error in zip(jobs, without_repeats(errors), strict=True):
        is_dead = job.state == JobState.DEAD
        link = job_link(job.pk, "deadletter" if is_dead else "job", is_id_column=True)
        common = (link, job_badge(job), name(job.job_type.name), job.queue.name, job.created_at)
        times = (job.finished_at, None) if is_dead else (None, job.available_at)
        nested = None if job.run_group_id == group.pk else job.run_group
        rows.append(
            (
                *common,
                error,
                *times,
                nested and Link("rungroup", nested.pk, shorten_group_name(nested.name), nested.name),
            )
        )
    headings = (_("Job"), _("State"), _("Job type"), _("Queue"), _("Created"), _("Error"), _("Finished"), _("Due"))
    table = Table((*headings, _("Nested group")), rows, "job,state,type,queue,created,error,finished,due,nested_group")
    return Section(title, table=table, remark=remark, permission=permission)


def _dependents(title: str, edges: Sequence[EdgeDetail], detail: GroupDetail) -> Section:
    rows = []
    for edge in edges:
        link, job_type, state = job_cells(edge.job_id, detail.labels)
        when = Label("completed" if edge.callback is None else edge.callback.name.lower())
        link = link._replace(plain=str(edge.job_id))
        rows.append((link, job_type, state, when, *edge_cells(edge), deadline_cell(edge), edge.reason))
    job = (_("Job"), _("Job type"), _("State"))
    headings = (*job, _("Runs when group is"), _("Dependency status"), _("On failure"), _("Deadline"), _("Reason"))
    table = Table(headings, rows, "job,type,state,runs_when,status,on_failure,deadline,reason")
    return Section(title, table=table, remark=limit_remark(rows, SHOWN_ROWS), permission="view_job")


def _nested(groups: Sequence[GroupOverview]) -> Section:
    rows = [
        (
            str(each.pk),
            named_link("rungroup", each.group),
            each.group.tenant.name,
            group_badge(each.state),
            group_bar(each),
            each.sentence,
            each.group.created_at,
            joined(", ", _flags(each)),
            job_link(each.counts.root_cause_id),
        )
        for each in groups
    ]
    group = (_("ID"), _("Run group"), _("Tenant"), _("State"))
    headings = (*group, _("Progress"), _("Members"), _("Created"), _("Flags"), _("Root cause"))
    table = Table(headings, rows, "id,group,tenant,state,done,members,created,flags,root_cause")
    return Section(_("Nested groups"), table=table, remark=limit_remark(rows, SHOWN_ROWS))
