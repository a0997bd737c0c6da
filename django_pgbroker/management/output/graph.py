"""Format a dependency graph as a text tree, with dependents below their dependencies, or as JSON."""

from collections.abc import Callable
from typing import Any

from django_pgbroker.domain.text import make_printable
from django_pgbroker.domain.workflows.graph import Graph, Line, Link, Node, NodeKind, lay_out

#: Branch, last branch, trunk, chain, reference.
_GLYPHS = ("├─ ", "└─ ", "│  ", "↓ ", "↑ above")
_PLAIN_GLYPHS = ("|- ", "`- ", "|  ", "v ", "^ above")

type Paint = Callable[[str], str]


def draw_graph(graph: Graph, *, is_plain: bool, group_id: int | None = None, paint: Paint = str) -> list[str]:
    """Return the lines of the tree.

    Args:
        is_plain: Whether to use only ASCII characters.
        group_id: The ID of the run group being drawn. Jobs in other groups are shown with their group.
        paint: Colours the name of a state.
    """
    lines = [_write_line(line, _PLAIN_GLYPHS if is_plain else _GLYPHS, group_id, paint) for line in lay_out(graph)]
    if graph.left_out:
        lines.append(f"… and at least {graph.left_out:,} more".replace("…", "..." if is_plain else "…"))
    return lines


def encode_graph(graph: Graph) -> dict[str, Any]:
    """Return the documented JSON object for a graph."""
    return {
        "nodes": [_encode_node(node) for node in graph.nodes],
        "edges": [_encode_link(link) for link in graph.links],
        "left_out": graph.left_out,
    }


def _write_line(line: Line, glyphs: tuple[str, ...], group_id: int | None, paint: Paint) -> str:
    branch, last, trunk, chain, above = glyphs
    columns = line.trunk if line.is_chained else line.trunk[:-1]
    prefix = "".join(trunk if continues else " " * len(trunk) for continues in columns)
    if line.is_chained:
        prefix += chain
    elif line.trunk:
        prefix += branch if line.trunk[-1] else last
    remark = f" [{make_printable(line.link.remark)}]" if line.link is not None and line.link.remark else ""
    if line.is_reference:
        return f"{prefix}{_node_name(line.node)} {above}{remark}"
    return f"{prefix}{_node_name(line.node)}{_describe(line.node, group_id)} {paint(line.node.state)}{remark}"


def _node_name(node: Node) -> str:
    name = make_printable(node.name)
    match node.kind:
        case NodeKind.JOB:
            return name or f"job {node.id}"
        case NodeKind.GROUP:
            return f"group {name or f'#{node.id}'}"
        case NodeKind.SIGNAL:
            return f"signal {name}"
    return name


def _describe(node: Node, group_id: int | None) -> str:
    parts = [f"job {node.id}" if node.kind is NodeKind.JOB and node.name else "", make_printable(node.detail)]
    if node.kind is NodeKind.GROUP:
        parts = [f"#{node.id}" if node.name else "", make_printable(node.detail)]
    elif node.kind is NodeKind.SIGNAL:
        parts = []
    if node.run_group_id is not None and node.run_group_id != group_id:
        parts.append(f"group #{node.run_group_id}")
    details = ", ".join(filter(None, parts))
    return f" ({details})" if details else ""


def _encode_node(node: Node) -> dict[str, Any]:
    return {
        "key": node.key,
        "kind": node.kind.value,
        "id": node.id,
        "name": node.name or None,
        "detail": node.detail,
        "state": node.state,
        "run_group": node.run_group_id,
    }


def _encode_link(link: Link) -> dict[str, Any]:
    return {
        "parent": link.parent,
        "child": link.child,
        "standing": link.status.value if link.status else "member",
        "on_failure": link.on_failure.label if link.status else None,
        "callback": link.callback.name.lower() if link.callback else None,
        "reason": link.reason,
    }
