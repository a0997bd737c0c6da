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
    header: Sequence[str], rows: Sequence[Sequence[str]], width: int, optional_columns: Sequence[str] = ()
) -> tuple[Sequence[str], Sequence[Sequence[str]]]:
    """Fit a table into ``width`` characters if possible. Headers are never truncated.

    This drops empty columns, shortens times, drops the ``optional_columns`` in order, and then truncates long cells.
    """
    table = [[make_printable(cell) for cell in row] for row in rows]
    if _measure(header, table) > width:
        header, table = _leave_out_empty(header, table)
    if _measure(header, table) > width:
        table = [[_MOMENT.sub(r"\1 \2Z", cell) for cell in row] for row in table]
    for name in optional_columns:
        if _measure(header, table, _READABLE) > width:
            header, table = _keep(header, table, [index for index, each in enumerate(header) if each != name])
    widths = _choose_widths(header, table, width)
    return header, [[_shorten(cell, length) for cell, length in zip(row, widths, strict=True)] for row in table]


def _measure(header: Sequence[str], table: Sequence[Sequence[str]], widest: int = WIDEST_CELL) -> int:
    """Return the width of the table's lines."""
    longest = [max(len(name), *lengths) for name, lengths in zip(header, _list_lengths(table), strict=True)]
    return sum(min(length, widest) for length in longest) + _GAP * (len(header) - 1)


def _list_lengths(table: Sequence[Sequence[str]]) -> list[list[int]]:
    return [[len(cell) for cell in column] for column in zip(*table, strict=True)]


def _leave_out_empty(header: Sequence[str], table: Sequence[Sequence[str]]) -> tuple[list[str], list[list[str]]]:
    """Drop empty columns, and the tenant column if it only has the default tenant."""
    empty_values = {"tenant": {"", DEFAULT_TENANT}}
    kept = [index for index, name in enumerate(header) if {row[index] for row in table} - empty_values.get(name, {""})]
    return _keep(header, table, kept)


def _keep(header: Sequence[str], table: Sequence[Sequence[str]], kept: list[int]) -> tuple[list[str], list[list[str]]]:
    return [header[index] for index in kept], [[row[index] for index in kept] for row in table]


def _choose_widths(header: Sequence[str], table: Sequence[Sequence[str]], width: int) -> list[int]:
    """Return the column widths, shrinking the widest columns first."""
    widths = [min(max(lengths), WIDEST_CELL) for lengths in _list_lengths(table)]
    min_widths = [
        max(each, len(name)) if all(map(_WHOLE.fullmatch, column)) else max(_NARROWEST, len(name))
        for name, each, column in zip(header, widths, zip(*table, strict=True), strict=True)
    ]
    room = width - _GAP * (len(header) - 1)
    while sum(map(max, widths, map(len, header))) > room:
        widest = max(range(len(header)), key=lambda index: widths[index] - min_widths[index])
        if widths[widest] <= min_widths[widest]:
            break
        widths[widest] -= 1
    return widths


def _shorten(text: str, length: int) -> str:
    """Truncate the middle, because names can differ at either end."""
    if len(text) <= length:
        return text
    tail = (length - 1) // 2
    return f"{text[: length - 1 - tail]}…{text[len(text) - tail :]}"
