"""Dependencies for display: the status of each edge, the graph that they form, and its layout as a text tree."""

import json
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum
from typing import Any, NamedTuple

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure


class EdgeStatus(StrEnum):
    """The status of a dependency, for display.

    ``RELEASED`` is satisfied although the parent didn't complete, because of the failure policy or an operator.
    ``NOT_MET`` was still open when its job finished for another reason.
    """

    WAITING = "waiting"
    SATISFIED = "satisfied"
    RELEASED = "released"
    HELD = "held"
    FAILED = "failed"
    NOT_MET = "not met"


#: Starts the reason of an edge that an operator has satisfied.
RELEASED_BY = "released by "

#: The reason of an edge that was closed without affecting its job.
LATE_AFTER_END = "its job had ended before the deadline"


class EdgeDetail(NamedTuple):
    """A row of ``read_edges``: ``job_id`` waits for a job, a group, a signal or a deferred reference (``wanted``).

    ``sent_at`` is when the signal was sent. ``is_job_finished`` refers to the waiting job. A relative deadline has
    ``deadline_seconds``, and no ``deadline_at`` until it starts.
    """

    id: int
    job_id: int
    depends_on_job_id: int | None
    depends_on_group_id: int | None
    signal: str | None
    wanted: Mapping[str, Any] | None
    is_deferred: bool
    callback: Callback | None
    satisfied: bool
    on_failure: OnFailure
    failed_at: datetime | None
    reason: str | None
    deadline_at: datetime | None
    sent_at: datetime | None = None
    deadline_seconds: float | None = None
    is_job_finished: bool = False

    @property
    def status(self) -> EdgeStatus:
        if self.reason == LATE_AFTER_END:
            return EdgeStatus.SATISFIED if self.satisfied else EdgeStatus.NOT_MET
        if self.satisfied:
            is_released = self.failed_at is not None or (self.reason or "").startswith(RELEASED_BY)
            return EdgeStatus.RELEASED if is_released else EdgeStatus.SATISFIED
        if self.failed_at is None:
            return EdgeStatus.NOT_MET if self.is_job_finished else EdgeStatus.WAITING
        return EdgeStatus.HELD if self.on_failure is OnFailure.HOLD and not self.is_job_finished else EdgeStatus.FAILED

    def with_job_state(self, labels: Mapping[int, "JobLabel"]) -> "EdgeDetail":
        """Return the edge with ``is_job_finished`` set. A job without a label has been deleted, so it is finished."""
        label = labels.get(self.job_id)
        return self._replace(is_job_finished=label is None or label.state.is_finished)

    @property
    def parent(self) -> str:
        """The node key of the edge's target, such as ``job:7`` or ``group:3``."""
        if self.depends_on_job_id is not None:
            return job_key(self.depends_on_job_id)
        if self.depends_on_group_id is not None:
            return group_key(self.depends_on_group_id)
        if self.signal is not None:
            return f"signal:{self.signal}"
        return f"deferred:{json.dumps(self.wanted, sort_keys=True)}"


class JobLabel(NamedTuple):
    """A job's state and names."""

    id: int
    state: JobState
    job_type: str
    name: str | None
    key: str | None
    run_group_id: int | None


class GroupLabel(NamedTuple):
    """A run group's state, name and parent group."""

    id: int
    name: str
    state: GroupState
    parent_id: int | None = None


def job_key(job_id: int) -> str:
    """Return a job's node key."""
    return f"job:{job_id}"


def group_key(group_id: int) -> str:
    """Return a run group's node key."""
    return f"group:{group_id}"


def describe_deferred_target(wanted: Mapping[str, Any]) -> str:
    """Describe a deferred reference: ``job 'load' of group 'daily'``, ``group 'daily'``."""
    name = wanted.get("name")
    if wanted.get("kind") == "group":
        return f"group {name!r}"
    if wanted.get("key") is not None:
        return f"job with key {wanted['key']!r}"
    if wanted.get("id") is not None:
        return f"job {wanted['id']}"
    return f"job {name!r} of group {wanted.get('group')!r}" if name is not None else json.dumps(dict(wanted))


class NodeKind(StrEnum):
    JOB = "job"
    GROUP = "group"
    SIGNAL = "signal"
    DEFERRED = "deferred"


@dataclass(frozen=True, slots=True)
class Node:
    """A job, run group, signal or deferred reference in a graph.

    Args:
        key: A unique key that links refer to.
        id: The ID of the job or group.
        name: The display name. It is empty for a job without a name.
        detail: The job type, or a group's progress.
        state: The label of the state.
        run_group_id: The group that the node is a member of.
    """

    key: str
    kind: NodeKind
    id: int | None
    name: str
    detail: str
    state: str
    run_group_id: int | None = None


@dataclass(frozen=True, slots=True)
class Link:
    """An edge where ``child`` waits for ``parent``. Without a status, ``child`` is a member of the group ``parent``.

    Nested groups and their dead members are drawn below their groups.
    """

    parent: str
    child: str
    status: EdgeStatus | None
    on_failure: OnFailure = OnFailure.CANCEL
    callback: Callback | None = None
    reason: str | None = None

    @classmethod
    def of(cls, edge: EdgeDetail) -> "Link":
        return cls(edge.parent, job_key(edge.job_id), edge.status, edge.on_failure, edge.callback, edge.reason)

    @property
    def remark(self) -> str:
        """The edge's label. It is empty for an edge that was satisfied normally."""
        if self.status is None:
            return "member"
        parts = [f"on {self.callback.name.lower()}"] if self.callback is not None else []
        is_in_reason = self.status is EdgeStatus.RELEASED and (self.reason or "").startswith(RELEASED_BY)
        if self.status is not EdgeStatus.SATISFIED and not is_in_reason:
            parts.append(self.status.value)
        if self.status is EdgeStatus.WAITING and self.on_failure is not OnFailure.CANCEL:
            parts.append(f"{self.on_failure.label} on failure")
        if self.reason and self.status is not EdgeStatus.SATISFIED:
            parts.append(self.reason)
        return ", ".join(parts)


@dataclass(frozen=True)
class Graph:
    """The part of a dependency graph that was loaded.

    Args:
        nodes: In the order in which they were found.
        left_out: The number of known nodes or group members that were not loaded. There may be more beyond them.
    """

    nodes: tuple[Node, ...]
    links: tuple[Link, ...]
    left_out: int = 0


@dataclass(frozen=True, slots=True)
class Line:
    """A line of the text tree.

    Args:
        link: The edge from the node's parent, or ``None`` for a root.
        trunk: For each branch point above, whether its vertical line continues below this line.
        is_chained: Whether the node is the only child of the previous line, and is drawn at the same depth.
        is_reference: Whether the node and its descendants were already drawn.
    """

    node: Node
    link: Link | None
    trunk: tuple[bool, ...]
    is_chained: bool = False
    is_reference: bool = False


def lay_out(graph: Graph) -> tuple[Line, ...]:
    """Lay out a graph as a text tree, starting from the nodes without dependencies. Each subtree is drawn once.

    Only branches are indented, so a long chain stays at the same depth.
    """
    below: dict[str, list[Link]] = defaultdict(list)
    above: dict[str, int] = defaultdict(int)
    for link in graph.links:
        below[link.parent].append(link)
        above[link.child] += 1
    tree = _Tree({node.key: node for node in graph.nodes}, below, above)
    for node in graph.nodes:
        if not above[node.key]:
            tree.draw(node)
    for node in graph.nodes:
        # Deferred edges can form a cycle, which has no root.
        tree.draw(node)
    return tuple(tree.lines)


class _Tree:
    def __init__(self, nodes: Mapping[str, Node], below: Mapping[str, list[Link]], above: Mapping[str, int]) -> None:
        self._nodes, self._below, self._above = nodes, below, above
        self._drawn: set[str] = set()
        self.lines: list[Line] = []

    def draw(self, root: Node) -> None:
        """Draw a subtree unless it was already drawn. This is iterative, because a chain can be long."""
        if root.key in self._drawn:
            return
        waiting: list[Line] = [Line(root, None, ())]
        while waiting:
            line = waiting.pop()
            is_known = line.node.key in self._drawn
            self.lines.append(Line(line.node, line.link, line.trunk, line.is_chained, is_reference=is_known))
            if not is_known:
                self._drawn.add(line.node.key)
                waiting += reversed(self._children(line))

    def _children(self, line: Line) -> list[Line]:
        links = self._below.get(line.node.key, [])
        if len(links) == 1 and links[0].status is not None and self._above[links[0].child] == 1:
            return [Line(self._nodes[links[0].child], links[0], line.trunk, is_chained=True)]
        last = len(links) - 1
        return [Line(self._nodes[link.child], link, (*line.trunk, number < last)) for number, link in enumerate(links)]
