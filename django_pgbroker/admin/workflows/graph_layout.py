"""Lay out a dependency graph in rows from top to bottom, after merging similar nodes into clusters.

Arrows bend only between rows. An arrow that skips a row gets its own slot in that row, so it never crosses a node.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from statistics import fmean
from typing import NamedTuple

from django_pgbroker.domain.workflows.graph import EdgeStatus, Graph, Link, Node, NodeKind, group_key
from django_pgbroker.domain.workflows.plan import GENERATED_NAME

#: The keys of the nodes at the start and the end of an arrow.
type Arrow = tuple[str, str]
#: A node's key and a row. Below the node's own row, the slot holds the arrows that leave the node.
type _Slot = tuple[str, int]

NODE_WIDTH = 184
_COLUMN_GAP, _ROW_GAP, _MARGIN, _ARROWHEAD = 16, 44, 4, 8

#: If a layer has more than this many similar nodes, they become a cluster.
MAX_SIMILAR = 5
#: A layer with more clusters than this is merged by a looser definition of similar.
MAX_LAYER = 10
#: After this many clusters, the rest of the graph becomes one cluster.
MAX_CLUSTERS = 100


#: An arrow for several dependencies shows the status that comes last here.
_SEVERITY = (
    None, EdgeStatus.SATISFIED, EdgeStatus.RELEASED, EdgeStatus.NOT_MET,
    EdgeStatus.WAITING, EdgeStatus.HELD, EdgeStatus.FAILED,
)  # fmt: skip


class Layout(NamedTuple):
    """The size of a drawing, the top left corner of each node in reading order, and the SVG path of each arrow."""

    width: int
    height: int
    corners: dict[str, tuple[int, int]]
    paths: dict[Arrow, str]


def find_layers(keys: Iterable[str], arrows: Iterable[Arrow]) -> list[tuple[str, ...]]:
    """Group nodes so that each comes after its parents. One arrow of every cycle is ignored."""
    parents: dict[str, list[str]] = {key: [] for key in keys}
    for parent, child in arrows:
        parents[child].append(parent)
    while True:
        sorter = TopologicalSorter(parents)
        try:
            sorter.prepare()
            break
        except CycleError as error:
            parent, child = error.args[1][:2]
            parents[child].remove(parent)
    layers = []
    while layer := sorter.get_ready():
        layers.append(layer)
        sorter.done(*layer)
    return layers


def lay_out_rows(heights: Mapping[str, int], arrows: Collection[Arrow]) -> Layout:
    """Place one or more nodes with these heights and route the arrows between them."""
    row_of = _assign_rows(heights, arrows)
    routes = {
        (parent, child): [*((parent, row) for row in range(row_of[parent], row_of[child])), (child, row_of[child])]
        for parent, child in arrows
        if row_of[parent] < row_of[child]
    }
    widths = {(key, row_of[key]): NODE_WIDTH for key in heights}
    widths |= {slot: 0 for route in routes.values() for slot in route[1:-1]}
    rows = _order_rows(widths, routes.values())
    x = _place_columns(rows, widths)
    tops = [_MARGIN]
    for row in rows:
        tops.append(tops[-1] + max(heights[slot[0]] for slot in row if widths[slot]) + _ROW_GAP)

    paths = {}
    for arrow, route in routes.items():
        path = f"M{x[route[0]]} {tops[route[0][1]] + heights[arrow[0]]}"
        for above, below in pairwise(route):
            start, end = tops[below[1]] - _ROW_GAP, tops[below[1]] - _ARROWHEAD
            middle = (start + end) // 2
            path += f"V{start}C{x[above]} {middle} {x[below]} {middle} {x[below]} {end}"
        paths[arrow] = path
    corners = {slot[0]: (x[slot] - NODE_WIDTH // 2, tops[slot[1]]) for row in rows for slot in row if widths[slot]}
    width = max(x[slot] + widths[slot] // 2 for slot in x) + _MARGIN
    return Layout(width, tops[-1] - _ROW_GAP + _MARGIN, corners, paths)


def _assign_rows(keys: Iterable[str], arrows: Collection[Arrow]) -> dict[str, int]:
    """Put a node without parents, such as a signal, just above the first node that waits for it."""
    layers = find_layers(keys, arrows)
    row_of = {key: row for row, layer in enumerate(layers) for key in layer}
    for key in layers[0]:
        row_of[key] = max(0, min((row_of[child] for parent, child in arrows if parent == key), default=0) - 1)
    return row_of


def _order_rows(slots: Collection[_Slot], routes: Iterable[list[_Slot]]) -> list[list[_Slot]]:
    """Reduce crossings by sorting each row by the mean position of its neighbours."""
    rows: list[list[_Slot]] = [[] for _ in range(1 + max(row for _, row in slots))]
    for slot in slots:
        rows[slot[1]].append(slot)
    neighbours = defaultdict(set)
    for route in routes:
        for above, below in pairwise(route):
            neighbours[above].add(below)
            neighbours[below].add(above)
    for sweep in (rows, rows[::-1], rows):
        for fixed, row in pairwise(sweep):
            position = {slot: index for index, slot in enumerate(fixed)}
            mean = {
                slot: fmean([position[each] for each in neighbours[slot] if each in position] or [index])
                for index, slot in enumerate(row)
            }
            row.sort(key=mean.__getitem__)
    return rows


def _place_columns(rows: list[list[_Slot]], widths: Mapping[_Slot, int]) -> dict[_Slot, int]:
    """Return the centre of each slot, with the nodes of all rows centred on one line."""
    x = {}
    for row in rows:
        left = 0
        for slot in row:
            x[slot] = left + widths[slot] // 2
            left += widths[slot] + _COLUMN_GAP
        centre = round(fmean(x[slot] for slot in row if widths[slot]))
        x.update({slot: x[slot] - centre for slot in row})
    shift = _MARGIN - min(x[slot] - widths[slot] // 2 for slot in x)
    return {slot: centre + shift for slot, centre in x.items()}


class CollapsedGraph(NamedTuple):
    """Clusters of one or more nodes, by the key of the first, and the arrows between them."""

    clusters: dict[str, list[Node]]
    arrows: dict[Arrow, Link]


def collapse(graph: Graph, group_id: int) -> CollapsedGraph:
    """Collapse the graph of a run group. A group's node comes after its members, where they join."""
    nodes = {node.key: node for node in graph.nodes}
    if not any(link.parent == group_key(group_id) for link in graph.links):
        nodes.pop(group_key(group_id), None)
    links = [*graph.links, *_link_last_members(nodes, graph.links)]
    parents = defaultdict(list)
    for link in links:
        parents[link.child].append(link.parent)

    clusters: dict[str, list[Node]] = {}
    cluster_of: dict[str, str] = {}
    rest: list[Node] = []
    for layer in find_layers(nodes, [(link.parent, link.child) for link in links]):
        if len(clusters) >= MAX_CLUSTERS:
            rest += [nodes[key] for key in layer]
            continue
        above = {key: frozenset(cluster_of[each] for each in parents[key] if each in cluster_of) for key in layer}
        drawn = []
        for key in layer:
            if _is_redundant(nodes[key], [clusters[each] for each in above[key]]):
                [cluster_of[key]] = above[key]
            else:
                drawn.append(nodes[key])
        for cluster in _merge_layer(drawn, above):
            clusters[cluster[0].key] = cluster
            cluster_of |= {node.key: cluster[0].key for node in cluster}
    if rest:
        clusters[rest[0].key] = [node for node in rest if node.kind is NodeKind.JOB] or rest
        cluster_of |= {node.key: rest[0].key for node in rest}

    links.sort(key=lambda link: _SEVERITY.index(link.status))
    arrows = {(cluster_of[link.parent], cluster_of[link.child]): link for link in links}
    return CollapsedGraph(clusters, {arrow: link for arrow, link in arrows.items() if arrow[0] != arrow[1]})


def _link_last_members(nodes: Mapping[str, Node], links: Sequence[Link]) -> Iterator[Link]:
    """Link each member to its group, unless something inside the group waits for that member."""

    def groups_around(node: Node | None) -> Iterator[int | None]:
        while node and node.run_group_id:
            yield node.run_group_id
            node = nodes.get(group_key(node.run_group_id))

    followed = {link.parent for link in links if nodes[link.parent].run_group_id in groups_around(nodes[link.child])}
    for node in nodes.values():
        if node.run_group_id and node.key not in followed and group_key(node.run_group_id) in nodes:
            yield Link(node.key, group_key(node.run_group_id), None)


def _is_redundant(node: Node, above: Sequence[list[Node]]) -> bool:
    """Whether a group joins nothing, because it follows one fan-out, or is unnamed and follows one node."""
    if node.kind is not NodeKind.GROUP or len(above) != 1:
        return False
    return len(above[0]) > 1 or bool(GENERATED_NAME.fullmatch(node.name))


def _merge_layer(nodes: Sequence[Node], above: Mapping[str, Hashable]) -> list[list[Node]]:
    definitions: list[Callable[[Node], Hashable]] = [
        lambda node: (node.kind, node.detail, node.run_group_id, above[node.key]),
        lambda node: (node.kind, node.detail),
        lambda node: node.kind,
    ]
    for similarity in definitions:
        similar = defaultdict(list)
        for node in nodes:
            similar[similarity(node)].append(node)
        clusters = []
        for found in similar.values():
            clusters += [found] if len(found) > MAX_SIMILAR else [[node] for node in found]
        if len(clusters) <= MAX_LAYER:
            break
    return clusters
