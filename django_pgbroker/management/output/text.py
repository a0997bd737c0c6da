"""Print tables and fields: fitted to a terminal, tab-separated in a pipe, or as JSON.

``DatabaseOutput`` combines the output of a command that runs once for each database.
"""

import json
import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from io import StringIO
from shutil import get_terminal_size
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.text import make_printable

#: The maximum cell width on a terminal. Piped output, JSON and ``show`` have the full text.
MAX_CELL_WIDTH = 60
_MIN_COLUMN_WIDTH = 7
#: Optional columns are dropped before text is truncated below this width.
_READABLE_WIDTH = 40
_GAP = 2
_TIMESTAMP = re.compile(r"\d{4}-(\d\d-\d\d)T(\d\d:\d\d):\d\dZ")
#: Fingerprints and shortened times are useless if they are truncated.
_NEVER_TRUNCATED = re.compile(r"[0-9a-f]{16}|\d\d-\d\d \d\d:\d\dZ|")


def align_columns(header: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    """Return the header line and the rows, with control characters escaped and at least two spaces between columns."""
    table = [tuple(make_printable(cell) for cell in row) for row in [header, *rows]]
    widths = [max(len(row[column]) for row in table) for column in range(len(header))]
    return ["  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in table]


class DatabaseOutput(OutputWrapper):
    """Replaces ``stdout``. Text gets a heading for each database, and JSON objects are merged into ``merged``."""

    def __init__(self, out: OutputWrapper, *, is_json: bool) -> None:
        super().__init__(StringIO())
        self.alias = ""
        self.merged: dict[str, Any] = {}
        self._target, self._is_json = out, is_json
        self._last_alias = ""

    def isatty(self) -> bool:
        return self._target.isatty()

    def write(self, msg: str = "", *args: Any, **kwargs: Any) -> None:  # type: ignore[override]
        if self._is_json:
            self.merged = _merge("", self.merged, json.loads(msg), self.alias)
            return
        if self._last_alias != self.alias:
            self._target.write(("\n" if self._last_alias else "") + f"Database {self.alias!r}:")
        self._last_alias = self.alias
        self._target.write(msg, *args, **kwargs)

    def write_piped_table(self, header: str, rows: Sequence[str]) -> None:
        """Add rows to a single table for all databases, with the database in the last column."""
        if not self._last_alias:
            self._target.write(f"{header}\tdatabase")
        self._last_alias = self.alias
        for row in rows:
            self._target.write(f"{row}\t{self.alias}")


def _merge(key: str, old: Any, new: Any, alias: str) -> Any:
    """Join lists, add counts, and keep the highest duration or rate. A flag must be true in every database."""
    if isinstance(new, dict):
        old = old or {}
        return old | {name: _merge(name, old.get(name), value, alias) for name, value in new.items()}
    if isinstance(new, list):
        old = old or []
        items = [each | {"database": alias} if isinstance(each, dict) else each for each in new]
        return old + [each for each in items if each not in old]
    if old is None or new is None or isinstance(new, str):
        return new if old is None else old
    if isinstance(new, bool):
        return old and new
    return max(old, new) if isinstance(new, float) or key.endswith("_seconds") else old + new


def fit_table(
    header: Sequence[str], rows: Sequence[Sequence[str]], width: int, optional_columns: Sequence[str] = ()
) -> tuple[Sequence[str], Sequence[Sequence[str]]]:
    """Fit a table into ``width`` characters if possible. Headers are never truncated.

    This drops empty columns, shortens times, drops the ``optional_columns`` in order, and then truncates long cells.
    """
    table = [[make_printable(cell) for cell in row] for row in rows]
    if _measure(header, table) > width:
        header, table = _drop_empty_columns(header, table)
    if _measure(header, table) > width:
        table = [[_TIMESTAMP.sub(r"\1 \2Z", cell) for cell in row] for row in table]
    for name in optional_columns:
        if _measure(header, table, _READABLE_WIDTH) > width:
            header, table = _keep_columns(header, table, [index for index, each in enumerate(header) if each != name])
    widths = _choose_widths(header, table, width)
    return header, [[_truncate(cell, length) for cell, length in zip(row, widths, strict=True)] for row in table]


def _measure(header: Sequence[str], table: Sequence[Sequence[str]], max_width: int = MAX_CELL_WIDTH) -> int:
    """Return the width of the table's lines."""
    longest = [max(len(name), *lengths) for name, lengths in zip(header, _list_lengths(table), strict=True)]
    return sum(min(length, max_width) for length in longest) + _GAP * (len(header) - 1)


def _list_lengths(table: Sequence[Sequence[str]]) -> list[list[int]]:
    return [[len(cell) for cell in column] for column in zip(*table, strict=True)]


def _drop_empty_columns(header: Sequence[str], table: Sequence[Sequence[str]]) -> tuple[list[str], list[list[str]]]:
    """Drop empty columns, and the tenant column if it only has the default tenant."""
    empty_values = {"tenant": {"", DEFAULT_TENANT}}
    kept = [index for index, name in enumerate(header) if {row[index] for row in table} - empty_values.get(name, {""})]
    return _keep_columns(header, table, kept)


def _keep_columns(
    header: Sequence[str], table: Sequence[Sequence[str]], kept: list[int]
) -> tuple[list[str], list[list[str]]]:
    return [header[index] for index in kept], [[row[index] for index in kept] for row in table]


def _choose_widths(header: Sequence[str], table: Sequence[Sequence[str]], width: int) -> list[int]:
    """Return the column widths, shrinking the widest columns first."""
    widths = [min(max(lengths), MAX_CELL_WIDTH) for lengths in _list_lengths(table)]
    min_widths = [
        max(each, len(name)) if all(map(_NEVER_TRUNCATED.fullmatch, column)) else max(_MIN_COLUMN_WIDTH, len(name))
        for name, each, column in zip(header, widths, zip(*table, strict=True), strict=True)
    ]
    room = width - _GAP * (len(header) - 1)
    while sum(map(max, widths, map(len, header))) > room:
        column = max(range(len(header)), key=lambda index: widths[index] - min_widths[index])
        if widths[column] <= min_widths[column]:
            break
        widths[column] -= 1
    return widths


def _truncate(text: str, length: int) -> str:
    """Truncate the middle, because names can differ at either end."""
    if len(text) <= length:
        return text
    tail = (length - 1) // 2
    return f"{text[: length - 1 - tail]}…{text[len(text) - tail :]}"


def write_rows(
    out: OutputWrapper,
    header: Sequence[str],
    rows: Sequence[Sequence[str]],
    empty: str = "",
    *,
    full_width: bool = False,
    optional_columns: Sequence[str] = (),
) -> None:
    """Print a table with a header line. Cells are aligned on a terminal, and otherwise separated by tabs.

    Args:
        empty: The text that a terminal shows if there are no rows.
        full_width: Whether a terminal shows long cells in full.
        optional_columns: The columns to drop on a narrow terminal, least important first.
    """
    if not out.isatty():
        lines = ["\t".join(map(make_printable, row)) for row in [header, *rows]]
        if isinstance(out, DatabaseOutput):
            out.write_piped_table(lines[0], lines[1:])
            return
    elif rows:
        lines = align_columns(
            *((header, rows) if full_width else fit_table(header, rows, get_terminal_size().columns, optional_columns))
        )
    else:
        lines = [empty] if empty else []
    if lines:
        out.write("\n".join(lines))


def write_fields(out: OutputWrapper, fields: Sequence[tuple[str, str]]) -> None:
    """Print one name and value per line. A multi-line value is indented below its name."""
    width = max(len(name) for name, _ in fields)
    for raw_name, text in fields:
        name = make_printable(raw_name)
        lines = [make_printable(line) for line in text.split("\n")]
        if len(lines) == 1:
            out.write(f"{name.ljust(width)}  {lines[0]}" if out.isatty() else f"{name}\t{lines[0]}")
        else:
            out.write("\n".join([name, *(f"    {line}" for line in lines)]))


def write_json(out: OutputWrapper, value: Mapping[str, Any]) -> None:
    """Print one JSON object, with times in ISO 8601 and UTC."""
    out.write(json.dumps(value, indent=2, default=_encode))


def format_time(when: datetime | None) -> str:
    """Format a time such as ``2026-11-30T13:56:14Z``. Return an empty string for ``None``."""
    return "" if when is None else f"{when.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"


def _encode(value: object) -> str:
    return value.astimezone(UTC).isoformat() if isinstance(value, datetime) else str(value)
