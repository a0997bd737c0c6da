"""A graph of jobs and what they wait for, laid out as a tree of lines: for the command that prints it."""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from django_pgbroker.domain.workflows.dependency_states import Callback, OnFailure
from django_pgbroker.domain.workflows.edges import RELEASED_BY, Edge, Standing, job_key


class NodeKind(StrEnum):
    """What a node is."""

    JOB = "job"
    GROUP = "group"
    SIGNAL = "signal"
    DEFERRED = "deferred"


@dataclass(frozen=True, slots=True)
class Node:
    """One job, or something that jobs wait for.

    Args:
        key: unlike all others; edges name it.
        kind: what it is.
        id: of the job or the group.
        name: what people call it; empty for a job without a name.
        detail: the job type; or of a group how far it is.
        state: a word.
        run_group_id: the group that it is a member of.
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
    """One edge: ``child`` waits for ``parent``; or, without a standing, it is a member of that group.

    Groups within groups, and those of their members that are dead, are drawn below their groups.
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
        """What is to be said of it beside its two ends; nothing of an edge that was simply satisfied."""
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
    """What was read of a graph.

    Args:
        nodes: in the order in which they were found.
        links: between these nodes.
        left_out: nodes that were seen and not read, or members of the group that were not; there may be more behind.
    """

    nodes: tuple[Node, ...]
    links: tuple[Link, ...]
    left_out: int = 0


@dataclass(frozen=True, slots=True)
class Line:
    """One line of the drawing.

    Args:
        node: that stands on it.
        link: by which it hangs on the node above; None for a root.
        trunk: for each branching above, whether that goes on below this line; empty at the left edge.
        is_chained: whether it is the one child of the line above and stands below it, not deeper.
        is_reference: whether the node was drawn before, with what hangs on it.
    """

    node: Node
    link: Link | None
    trunk: tuple[bool, ...]
    is_chained: bool = False
    is_reference: bool = False


def lay_out(graph: Graph) -> tuple[Line, ...]:
    """The nodes as lines from what waits for nothing to what waits longest; one with several parents is drawn once.

    A chain does not go deeper with every job: only where it branches does the drawing move to the right.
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
        # deferred edges may lead in a circle, in which nothing waits for nothing
        tree.draw(node)
    return tuple(tree.lines)


class _Tree:
    def __init__(self, nodes: Mapping[str, Node], below: Mapping[str, list[Link]], above: Mapping[str, int]) -> None:
        self._nodes, self._below, self._above = nodes, below, above
        self._drawn: set[str] = set()
        self.lines: list[Line] = []

    def draw(self, root: Node) -> None:
        """Draw what was not drawn before, without recursion: a chain may be long."""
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
