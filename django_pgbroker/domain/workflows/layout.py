"""Lay out a directed graph in rows, from top to bottom.

Arrows bend only between rows. An arrow that skips a row gets its own slot in that row, so it never crosses a node.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from statistics import fmean
from typing import NamedTuple

#: The keys of the nodes at the start and the end of an arrow.
type Arrow = tuple[str, str]
#: A node's key and a row. Below the node's own row, the slot holds the arrows that leave the node.
type _Slot = tuple[str, int]

NODE_WIDTH = 184
_COLUMN_GAP, _ROW_GAP, _MARGIN, _ARROWHEAD = 16, 44, 4, 8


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
