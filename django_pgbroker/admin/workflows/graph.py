"""Draw a run group's dependency graph as inline SVG."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

from django.db.models import Model
from django.template.loader import render_to_string
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.display import shorten
from django_pgbroker.admin.workflows.graph_layout import NODE_WIDTH, collapse, lay_out_rows
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback
from django_pgbroker.domain.workflows.graph import EdgeStatus, Graph, Link, Node, NodeKind
from django_pgbroker.domain.workflows.plan import GENERATED_NAME
from django_pgbroker.models import ArchivedJob, DeadLetter, Job, JobType, RunGroup, Signal
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.workflows.graph_sample import sample_graph
from django_pgbroker.presenters.text import format_count, job_label, run_group_label
from django_pgbroker.presenters.values import Section

_LINE_HEIGHT, _COUNT_HEIGHT, _PADDING = 18, 26, 14
_LINE_LENGTH = 23

#: A cluster takes the colour of the first of these states that it contains.
_URGENCY = (
    "dead", "failed", "expired", "running", "open", "prefetched", "pending", "parked", "blocked", "awaited",
    "scheduled", "cancelled", "not sent", "completed", "sent", "finished", "gone",
)  # fmt: skip
_TONES = {"open": "running", "sent": "completed", "awaited": "parked", "not sent": "cancelled"}
_JOB_STATES = {state.label: state for state in JobState} | {"prefetched": JobState.RUNNING}
_CALLBACKS = {
    Callback.COMPLETED: gettext_lazy("if the group completes"),
    Callback.FAILED: gettext_lazy("if the group fails"),
    Callback.ENDED: gettext_lazy("when the group ends"),
}


class Count(NamedTuple):
    """A line of a cluster, such as "3 dead"."""

    text: str
    tone: str
    url: str


@dataclass
class Box:
    """The content of a drawn node. The first line is its title."""

    lines: list[str]
    tone: str
    url: str
    counts: Sequence[Count] = ()

    @property
    def height(self) -> int:
        return _PADDING + _LINE_HEIGHT * len(self.lines) + _COUNT_HEIGHT * len(self.counts)

    def placed_lines(self) -> list[tuple[int, str]]:
        return [(2 + _LINE_HEIGHT * number, _fit(line)) for number, line in enumerate(self.lines, 1)]

    def placed_counts(self) -> list[tuple[int, Count]]:
        return [
            (10 + _LINE_HEIGHT * len(self.lines) + _COUNT_HEIGHT * index, count)
            for index, count in enumerate(self.counts)
        ]


def graph_section(viewer: Viewer, group_id: int) -> Section:
    """Return the graph. The section is empty if the group has no jobs."""
    graph, is_partial = sample_graph(group_id, RunGroup.objects.all().db)
    remark = _("This workflow is too large to read in full. The graph and its counts cover only some of its jobs.")
    drawing = _Drawing(viewer, graph, group_id).render()
    return Section(_("Dependencies"), drawing=drawing, remark=remark if is_partial else "")


class _Drawing:
    def __init__(self, viewer: Viewer, graph: Graph, group_id: int) -> None:
        self.viewer = viewer
        self.models = {label: _model_for(viewer, state) for label, state in _JOB_STATES.items()}
        self.clusters, self.arrows = collapse(replace(graph, nodes=tuple(map(self._redact, graph.nodes))), group_id)
        self.group_names = {
            node.id: node.name
            for node in graph.nodes
            if node.kind is NodeKind.GROUP and node.id != group_id and not GENERATED_NAME.fullmatch(node.name)
        }

    def render(self) -> str:
        if not self.clusters:
            return ""
        boxes = {key: self._box(nodes) for key, nodes in self.clusters.items()}
        for (_parent, child), link in self.arrows.items():
            if link.callback:
                boxes[child].lines.append(str(_CALLBACKS[link.callback]))
        layout = lay_out_rows({key: box.height for key, box in boxes.items()}, self.arrows)
        context = {
            "layout": layout,
            "node_width": NODE_WIDTH,
            "nodes": [
                (x, y, boxes[key], [boxes[parent].lines[0] for parent, child in self.arrows if child == key])
                for key, (x, y) in layout.corners.items()
            ],
            "arrows": [(path, *_describe_arrow(self.arrows[arrow])) for arrow, path in layout.paths.items()],
        }
        return render_to_string("django_pgbroker/admin/graph.html", context)

    def _redact(self, node: Node) -> Node:
        """Keep only the place of a finished job that the user may not view."""
        is_hidden = node.kind is NodeKind.JOB and node.state in self.models and not self.models[node.state]
        return replace(node, name="", detail="", state="finished") if is_hidden else node

    def _box(self, nodes: list[Node]) -> Box:
        box = self._single(nodes[0]) if len(nodes) == 1 else self._cluster(nodes)
        if name := self.group_names.get(_common([node.run_group_id for node in nodes])):
            box.lines.append(_("in %(run_group)s") % {"run_group": name})
        return box

    def _single(self, node: Node) -> Box:
        state = state_label(node.state)
        if node.kind is NodeKind.JOB:
            job_type = "" if node.state == "gone" else node.detail
            lines = [node.name, job_type, f"{state} · #{node.id}"] if job_type else [job_label(node.id), state]
        else:
            kinds = {NodeKind.GROUP: _("run group"), NodeKind.SIGNAL: _("signal"), NodeKind.DEFERRED: _("not enqueued")}
            is_unnamed = not node.name or GENERATED_NAME.fullmatch(node.name)
            lines = [
                run_group_label(f"#{node.id}") if node.id and is_unnamed else node.name,
                f"{state} · {kinds[node.kind]}",
            ]
        return Box([line for line in lines if line], _TONES.get(node.state, node.state), self._url([node]))

    def _cluster(self, nodes: list[Node]) -> Box:
        by_state = defaultdict(list)
        for node in nodes:
            by_state[node.state].append(node)
        counts = [
            Count(f"{format_count(len(found))} {state_label(state)}", _TONES.get(state, state), self._url(found))
            for state in _URGENCY
            if (found := by_state[state])
        ]
        total = {
            NodeKind.GROUP: ngettext("%(count)s run group", "%(count)s run groups", len(nodes)),
            NodeKind.SIGNAL: ngettext("%(count)s signal", "%(count)s signals", len(nodes)),
        }.get(nodes[0].kind, ngettext("%(count)s job", "%(count)s jobs", len(nodes)))
        job_type = _common([node.detail for node in nodes if node.kind is NodeKind.JOB])
        lines = [line for line in (job_type, total % {"count": format_count(len(nodes))}) if line]
        return Box(lines, counts[0].tone, counts[0].url, counts)

    def _url(self, nodes: list[Node]) -> str:
        """Return the page of one node, or the narrowest list that has all these nodes, which are in one state."""
        first = nodes[0]
        if first.kind is NodeKind.GROUP and first.state != "gone":
            return self.viewer.url(RunGroup, first.id if len(nodes) == 1 else None)
        if first.kind is NodeKind.SIGNAL:
            return self.viewer.url(Signal)
        if not (model := self.models.get(first.state)):
            return ""
        if len(nodes) == 1:
            return self.viewer.url(model, first.id)
        filters = {
            "state": None if model is DeadLetter else _JOB_STATES[first.state].value,
            "run_group": _common([node.run_group_id for node in nodes]),
            "job_type": self._job_type_ids.get(_common([node.detail for node in nodes]) or ""),
        }
        return self.viewer.url(model, **filters)

    @cached_property
    def _job_type_ids(self) -> dict[str, int]:
        names = {node.detail for nodes in self.clusters.values() for node in nodes}
        return dict(JobType.objects.filter(name__in=names).values_list("name", "pk"))


def _model_for(viewer: Viewer, state: JobState) -> type[Model] | None:
    """Return the model through which the user may view jobs in a state."""
    if state is JobState.DEAD and viewer.can_view(DeadLetter):
        return DeadLetter
    model = ArchivedJob if state.is_finished else Job
    return model if viewer.can_view(model) else None


def _describe_arrow(link: Link) -> tuple[str, str]:
    """Return the status and the tooltip."""
    if link.status is None:
        return "member", _("member of the run group")
    # A callback for another outcome is not a failure.
    status = EdgeStatus.NOT_MET if link.callback and link.status is EdgeStatus.FAILED else link.status
    return status, ": ".join(filter(None, (state_label(status), link.reason)))


def _common[T](values: list[T]) -> T | None:
    return values[0] if len(set(values)) == 1 else None


def _fit(line: str) -> str:
    """Shorten a line to the width of a node. A dotted name loses its first parts."""
    while len(line) > _LINE_LENGTH and (rest := line.partition(".")[2]) and " " not in line:
        line = f"…{rest}"
    return line if len(line) <= _LINE_LENGTH else shorten(line, _LINE_LENGTH - 3)
