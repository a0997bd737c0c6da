"""A graph of jobs and what they wait for, laid out as a tree of lines: for the command that prints it."""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from django_pgbroker.domain.workflows.dependency_states import Callback, OnFailure
from django_pgbroker.domain.workflows.edges import RELEASED_BY, Edge, Standing, job_key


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
    standing: Standing | None
    on_failure: OnFailure = OnFailure.CANCEL
    callback: Callback | None = None
    reason: str | None = None

    @classmethod
    def of(cls, edge: Edge) -> "Link":
        return cls(edge.parent, job_key(edge.job_id), edge.standing, edge.on_failure, edge.callback, edge.reason)

    @property
    def remark(self) -> str:
        """The edge's label. It is empty for an edge that was satisfied normally."""
        if self.standing is None:
            return "member"
        words = [f"on {self.callback.name.lower()}"] if self.callback is not None else []
        tells_itself = self.standing is Standing.RELEASED and (self.reason or "").startswith(RELEASED_BY)
        if self.standing is not Standing.SATISFIED and not tells_itself:
            words.append(self.standing.value)
        if self.standing is Standing.WAITING and self.on_failure is not OnFailure.CANCEL:
            words.append(f"{self.on_failure.label} on failure")
        if self.reason and self.standing is not Standing.SATISFIED:
            words.append(self.reason)
        return ", ".join(words)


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
                waiting += reversed(self._hang(line))

    def _hang(self, line: Line) -> list[Line]:
        links = self._below.get(line.node.key, [])
        if len(links) == 1 and links[0].standing is not None and self._above[links[0].child] == 1:
            return [Line(self._nodes[links[0].child], links[0], line.trunk, is_chained=True)]
        last = len(links) - 1
        return [Line(self._nodes[link.child], link, (*line.trunk, number < last)) for number, link in enumerate(links)]
