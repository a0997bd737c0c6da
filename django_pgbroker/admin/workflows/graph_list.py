"""The drawing of a graph on a page: lists within lists, which a telephone and a screen reader can read."""

from typing import Any

from django.contrib.admin import AdminSite
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString, mark_safe
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.admin.display import badge, breakable, link
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.domain.workflows.graph import Graph, Line, Node, NodeKind, lay_out
from django_pgbroker.models import Job, RunGroup
from django_pgbroker.operations.workflows.dependency_graph import read_group_graph
from django_pgbroker.presenters.dependencies import group_badge
from django_pgbroker.presenters.text import format_count, job_label, run_group_label
from django_pgbroker.presenters.values import Section

#: The command draws more.
_DRAWN_NODES = 100


def graph_sections(site: AdminSite, group_id: int) -> list[Section]:
    """Return a run group's graph, unless it has no dependencies and would only repeat the list of members."""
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


def draw_graph_list(site: AdminSite, graph: Graph, home: int | None = None) -> SafeString:
    """The graph as nested lists.

    Args:
        site: for the links.
        graph: what was read.
        home: id of the group whose graph it is; of jobs in other groups these are named.
    """
    parts: list[SafeString] = []
    depth = -1
    for line in lay_out(graph):
        level, look = len(line.trunk), "pgb-chained" if line.is_chained else ""
        parts += _step(depth, level)
        parts.append(format_html('<li class="{}">{}', look, _write(site, line, home)))
        depth = level
    parts += [_END] * (depth + 1)
    return format_html_join("", "{}", ((part,) for part in parts))


_BEGIN = mark_safe('<ul class="pgb-tree">')
_NEXT = mark_safe("</li>")
_END = mark_safe("</li></ul>")


def _step(depth: int, level: int) -> list[SafeString]:
    """What stands between two lines: a list begins, or as many end as the drawing goes back."""
    if level > depth:
        return [_BEGIN]
    return [_END] * (depth - level) + [_NEXT]


def _write(site: AdminSite, line: Line, home: int | None) -> SafeString:
    node = line.node
    remark: Any = ""
    if line.link is not None and line.link.remark:
        remark = format_html(' <span class="pgb-quiet">· {}</span>', line.link.remark)
    if line.is_reference:
        return format_html('{} <span class="pgb-quiet">{}</span>{}', _call(site, node), _("see above"), remark)
    return format_html("{} {} {}{}", _call(site, node), _state(node), _describe(site, node, home), remark)


def _call(site: AdminSite, node: Node) -> SafeString | str:
    if node.kind is NodeKind.JOB:
        return link(site, Job, node.id, node.name or job_label(node.id))
    if node.kind is NodeKind.GROUP:
        return link(site, RunGroup, node.id, run_group_label(node.name or f"#{node.id}"))
    return _("signal %(name)s") % {"name": node.name} if node.kind is NodeKind.SIGNAL else node.name


def _state(node: Node) -> SafeString:
    if node.kind is NodeKind.GROUP and node.state == GroupState.OPEN.label:
        return badge(*group_badge(GroupState.OPEN))
    return badge(node.state, {"sent": "completed", "awaited": "parked", "not sent": "cancelled"}.get(node.state, ""))


def _describe(site: AdminSite, node: Node, home: int | None) -> SafeString | str:
    if node.kind is not NodeKind.JOB:
        is_told = node.kind is NodeKind.GROUP and node.detail
        return format_html('<span class="pgb-quiet">{}</span>', node.detail) if is_told else ""
    if node.run_group_id is None or node.run_group_id == home:
        return format_html('<span class="pgb-quiet">{}</span>', breakable(node.detail))
    elsewhere = link(site, RunGroup, node.run_group_id, run_group_label(f"#{node.run_group_id}"))
    where = format_html(_("{job_type} in {run_group}"), job_type=breakable(node.detail), run_group=elsewhere)
    return format_html('<span class="pgb-quiet">{}</span>', where)
