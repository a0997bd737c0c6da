"""The page of one run group: how far it is, its members, what waits for it, a drawing, what was done to it."""

from typing import Any

from django.contrib.admin import AdminSite
from django.http import HttpRequest
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.admin.audit_sections import audit_sections
from django_pgbroker.admin.display import NOTHING, badge, breakable, exact_moment, link, list_link, moment
from django_pgbroker.admin.job_sections import shorten_error
from django_pgbroker.admin.section import Section, Table
from django_pgbroker.admin.text import format_count, job_label
from django_pgbroker.admin.workflows.edge_words import (
    deadline_of,
    group_badge,
    group_bar,
    job_kind,
    job_name,
    job_state,
    mark_badges,
    policy_words,
    standing_badge,
)
from django_pgbroker.admin.workflows.graph_list import draw_graph_list
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.edges import Edge
from django_pgbroker.models import ArchivedJob, Job, RunGroup
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.audit_log import AuditQuery
from django_pgbroker.operations.workflows.dependency_graph import read_group_graph
from django_pgbroker.operations.workflows.group_overview import MOST_COUNTED, SHOWN_ROWS, GroupDetail, read_group

#: A drawing on a page has fewer nodes than that of the command.
_DRAWN_NODES = 100


def group_sections(site: AdminSite, request: HttpRequest, group: Any) -> list[Section]:
    """All parts of the page, as far as the user may see them."""
    detail = read_group(group)
    sections = [Section(_("Run group"), _facts(site, detail)), Section(_("Timing"), _times(group))]
    if request.user.has_perm("django_pgbroker.view_job"):
        sections += _member_sections(site, detail)
        for title, edges in ((_("Callbacks"), detail.callbacks), (_("Dependent jobs"), detail.waiting)):
            if edges:
                sections.append(_edges(site, title, edges, detail))
        if detail.overview.counts.members:
            sections += _drawing(site, group.pk)
    if detail.nested:
        sections.append(_nested(site, detail))
    return sections + audit_sections(site, request, AuditQuery(run_group=group.pk), group.read_at)


def _facts(site: AdminSite, detail: GroupDetail) -> list[tuple[str, Any]]:
    overview, group = detail.overview, detail.overview.group
    counts = overview.counts
    facts: list[tuple[str, Any]] = [
        (_("State"), format_html("{} {}", group_badge(overview.state), mark_badges(overview))),
        (_("Progress"), group_bar(overview)),
        (_("Members"), overview.sentence),
        (_("Unfinished"), _open_words(detail)),
        (_("Tenant"), group.tenant.name),
        (_("Parent group"), link(site, RunGroup, group.parent.pk, group.parent.name) if group.parent else NOTHING),
    ]
    if counts.culprit_id:
        facts.append((_("Root cause"), link(site, Job, counts.culprit_id, job_label(counts.culprit_id))))
    if group.reason:
        facts.append((_("Reason"), group.reason))
    return facts


def _open_words(detail: GroupDetail) -> SafeString | str:
    if not detail.open_by_state:
        return NOTHING
    states = [(badge(state.label), format_count(count)) for state, count in detail.open_by_state.items()]
    words = format_html_join(" ", "{1} {0}", states)
    if detail.is_open_exact:
        return words
    return format_html(_("{counts} (of the first {total})"), counts=words, total=format_count(MOST_COUNTED))


def _times(group: Any) -> list[tuple[str, Any]]:
    facts = [
        (_("Created"), exact_moment(group.created_at, group.read_at)),
        (_("Created by"), group.created_by or NOTHING),
        (_("Sealed"), exact_moment(group.sealed_at, group.read_at)),
        (_("Outcome decided"), exact_moment(group.finished_at, group.read_at)),
        (_("Finished"), exact_moment(group.ended_at, group.read_at)),
    ]
    if group.sealed_at is None and group.seal_by is not None:
        facts.insert(3, (_("Seal deadline"), exact_moment(group.seal_by, group.read_at)))
    return facts


def _member_sections(site: AdminSite, detail: GroupDetail) -> list[Section]:
    group_id = detail.overview.pk
    all_open = list_link(site, Job, _("View waiting and running jobs"), run_group=group_id)
    all_ended = list_link(site, ArchivedJob, _("View finished jobs"), run_group=group_id)
    sections = []
    if detail.dead_members:
        rows: list[tuple[Any, ...]] = [
            (
                link(site, ArchivedJob, job.pk, job_label(job.pk)),
                breakable(job.job_type.name),
                job.queue.name,
                moment(job.finished_at, job.read_at),
                shorten_error(job.error_class, job.error_message),
            )
            for job in detail.dead_members
        ]
        head = (_("Job"), _("Job type"), _("Queue"), _("Finished"), _("Error"))
        sections.append(Section(_("Dead letters"), table=Table(head, rows), remark=_remark(rows)))
    rows = [
        (
            link(site, Job, job.pk, job_label(job.pk)),
            badge(JobState(job.state).label),
            breakable(job.job_type.name),
            job.queue.name,
            moment(job.available_at, job.read_at),
        )
        for job in detail.open_members
    ]
    table = Table((_("Job"), _("State"), _("Job type"), _("Queue"), _("Due")), rows) if rows else None
    remark = format_html(
        "{} {} · {}", _remark(rows) if rows else _("There are no unfinished jobs."), all_open, all_ended
    )
    return [*sections, Section(_("Unfinished jobs"), table=table, remark=remark)]


def _edges(site: AdminSite, title: str, edges: tuple[Edge, ...], detail: GroupDetail) -> Section:
    rows = [
        (
            job_name(site, edge.job_id, detail.labels),
            job_kind(edge.job_id, detail.labels),
            state_label(edge.callback.name.lower() if edge.callback is not None else "completed"),
            job_state(edge.job_id, detail.labels),
            standing_badge(edge.standing),
            policy_words(edge),
            deadline_of(edge, detail.overview.group.read_at),
            edge.reason or NOTHING,
        )
        for edge in edges
    ]
    head = (
        _("Job"),
        _("Job type"),
        _("Runs when group is"),
        _("State"),
        _("Dependency status"),
        _("On failure"),
        _("Deadline"),
        _("Reason"),
    )
    return Section(title, table=Table(head, rows), remark=_remark(rows))


def _nested(site: AdminSite, detail: GroupDetail) -> Section:
    rows = [
        (
            link(site, RunGroup, each.pk, each.group.name),
            group_badge(each.state),
            group_bar(each),
            each.sentence,
        )
        for each in detail.nested
    ]
    return Section(
        _("Nested groups"),
        table=Table((_("Run group"), _("State"), _("Progress"), _("Members")), rows),
        remark=_remark(rows),
    )


def _drawing(site: AdminSite, group_id: int) -> list[Section]:
    """Where nothing waits for anything, a drawing would be the list of members once more."""
    graph = read_group_graph(group_id, most=_DRAWN_NODES)
    if not graph.links:
        return []
    remark = ""
    if graph.left_out:
        remark = ngettext(
            "At least %(count)s more item is not shown. Run “%(command)s” to see up to 200.",
            "At least %(count)s more items are not shown. Run “%(command)s” to see up to 200.",
            graph.left_out,
        ) % {"count": format_count(graph.left_out), "command": f"manage.py pgbroker_groups graph '#{group_id}'"}
    return [Section(_("Dependencies"), drawing=draw_graph_list(site, graph, group_id), remark=remark)]


def _remark(rows: Any) -> str:
    return _("Showing the first %(count)s.") % {"count": SHOWN_ROWS} if len(rows) == SHOWN_ROWS else ""
