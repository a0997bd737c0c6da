"""Fit tables to the width of a terminal."""

import re
from collections.abc import Sequence

from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.text import make_printable

#: The maximum cell width on a terminal. Piped output, JSON and ``show`` have the full text.
WIDEST_CELL = 60

#: The minimum column width.
_NARROWEST = 7

#: Optional columns are dropped before text is truncated below this width.
_READABLE = 40

_GAP = 2

_MOMENT = re.compile(r"\d{4}-(\d\d-\d\d)T(\d\d:\d\d):\d\dZ")

#: Fingerprints and shortened times are useless if they are truncated.
_WHOLE = re.compile(r"[0-9a-f]{16}|\d\d-\d\d \d\d:\d\dZ|")


def fit(
    head: Sequence[str], rows: Sequence[Sequence[str]], width: int, spare: Sequence[str] = ()
) -> tuple[Sequence[str], Sequence[Sequence[str]]]:
    """Fit a table into ``width`` characters if possible. Headers are never truncated.

    This drops empty columns, shortens times, drops the ``optional_columns`` in order, and then truncates long cells.
    """
    table = [[make_printable(cell) for cell in row] for row in rows]
    if _measure(head, table) > width:
        head, table = _leave_out_empty(head, table)
    if _measure(head, table) > width:
        table = [[_MOMENT.sub(r"\1 \2Z", cell) for cell in row] for row in table]
    for name in spare:
        if _measure(head, table, _READABLE) > width:
            head, table = _keep(head, table, [number for number, each in enumerate(head) if each != name])
    widths = _choose_widths(head, table, width)
    return head, [[_shorten(cell, length) for cell, length in zip(row, widths, strict=True)] for row in table]


def _measure(head: Sequence[str], table: Sequence[Sequence[str]], widest: int = WIDEST_CELL) -> int:
    """Return the width of the table's lines."""
    longest = [max(len(name), *lengths) for name, lengths in zip(head, _list_lengths(table), strict=True)]
    return sum(min(length, widest) for length in longest) + _GAP * (len(head) - 1)


def _list_lengths(table: Sequence[Sequence[str]]) -> list[list[int]]:
    return [[len(cell) for cell in column] for column in zip(*table, strict=True)]


def _leave_out_empty(head: Sequence[str], table: Sequence[Sequence[str]]) -> tuple[list[str], list[list[str]]]:
    """Drop empty columns, and the tenant column if it only has the default tenant."""
    says_nothing = {"tenant": {"", DEFAULT_TENANT}}
    kept = [number for number, name in enumerate(head) if {row[number] for row in table} - says_nothing.get(name, {""})]
    return _keep(head, table, kept)


def _keep(head: Sequence[str], table: Sequence[Sequence[str]], kept: list[int]) -> tuple[list[str], list[list[str]]]:
    return [head[number] for number in kept], [[row[number] for number in kept] for row in table]


def _choose_widths(head: Sequence[str], table: Sequence[Sequence[str]], width: int) -> list[int]:
    """Return the column widths, shrinking the widest columns first."""
    widths = [min(max(lengths), WIDEST_CELL) for lengths in _list_lengths(table)]
    floors = [
        max(each, len(name)) if all(map(_WHOLE.fullmatch, column)) else max(_NARROWEST, len(name))
        for name, each, column in zip(head, widths, zip(*table, strict=True), strict=True)
    ]
    room = width - _GAP * (len(head) - 1)
    while sum(map(max, widths, map(len, head))) > room:
        widest = max(range(len(head)), key=lambda number: widths[number] - floors[number])
        if widths[widest] <= floors[widest]:
            break
        widths[widest] -= 1
    return widths


def _shorten(text: str, length: int) -> str:
    """Truncate the middle, because names can differ at either end."""
    if len(text) <= length:
        return text
    tail = (length - 1) // 2
    return f"{text[: length - 1 - tail]}…{text[len(text) - tail :]}"
