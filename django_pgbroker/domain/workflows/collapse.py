"""Reduce a dependency graph to a readable size by merging similar nodes into clusters."""

import re
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from typing import NamedTuple

from django_pgbroker.domain.workflows.edges import Standing, group_key
from django_pgbroker.domain.workflows.graph import Graph, Link, Node, NodeKind
from django_pgbroker.domain.workflows.layout import Arrow, find_layers

#: More similar nodes than this in one layer become a cluster.
MAX_SIMILAR = 5
#: A layer with more clusters than this is merged by a looser definition of similar.
MAX_LAYER = 10
#: After this many clusters, the rest of the graph becomes one cluster.
MAX_CLUSTERS = 100

#: The name of an unnamed chain or group.
GENERATED_NAME = re.compile(r"(chain|group):[0-9a-f-]{36}")

#: An arrow for several dependencies shows the status that comes last here.
_SEVERITY = (
    None, Standing.SATISFIED, Standing.RELEASED, Standing.NOT_MET, Standing.WAITING, Standing.HELD, Standing.FAILED,
)  # fmt: skip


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

    links.sort(key=lambda link: _SEVERITY.index(link.standing))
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
