"""Print tables and fields: fitted to a terminal, tab-separated in a pipe, or as JSON.

``DatabaseOutput`` combines the output of a command that runs once for each database.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from io import StringIO
from shutil import get_terminal_size
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.text import make_printable

#: Optional columns are dropped before text is truncated below this width.
_READABLE_WIDTH = 40
_TIMESTAMP = re.compile(r"\d{4}-(\d\d-\d\d)T(\d\d:\d\d):\d\dZ")
#: The values of these columns are useless if they are truncated.
_NEVER_TRUNCATED = ("id", "fingerprint")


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
) -> list[str]:
    """Return the lines of a table that is at most ``width`` characters wide.

    This shortens times, drops empty columns and then the ``optional_columns`` in order, and truncates long cells.
    """
    if max(map(len, lines := align_columns(header, rows))) <= width:
        return lines
    columns = {
        name: [_TIMESTAMP.sub(r"\1 \2Z", make_printable(cell)) for cell in cells]
        for name, *cells in zip(header, *rows, strict=True)
        if any(cell and (name, cell) != ("tenant", DEFAULT_TENANT) for cell in cells)
    }
    for name in optional_columns:
        if sum(min(max(map(len, [key, *cells])), _READABLE_WIDTH) + 2 for key, cells in columns.items()) - 2 > width:
            columns.pop(name, None)
    return _truncate_columns(columns, width)


@dataclass
class _Name:
    """A cell that is cut in the middle, because dotted names differ at their end."""

    text: str

    def __rich_measure__(self, console: Any, options: Any) -> Any:
        return console.measure(console.render_str(self.text, markup=False, emoji=False), options=options)

    def __rich_console__(self, console: Any, options: Any) -> Iterator[Any]:
        text, width = self.text, options.max_width
        if len(text) > width:
            text = f"{text[: (width - 1) // 2]}…{text[len(text) - width // 2 :]}"
        yield console.render_str(text, markup=False, emoji=False, highlight=False)


def _truncate_columns(columns: Mapping[str, Sequence[str]], width: int) -> list[str]:
    from rich import console, table, text  # noqa: PLC0415

    grid = table.Table.grid(*(table.Column(no_wrap=name in _NEVER_TRUNCATED) for name in columns), padding=(0, 2))
    for row in [columns, *zip(*columns.values(), strict=True)]:
        # A plain string would be read as markup.
        grid.add_row(*(text.Text(cell, no_wrap=True) if " " in cell else _Name(cell) for cell in row))
    console.Console(file=(out := StringIO()), width=width, height=1, color_system=None).print(grid)
    return [line.rstrip() for line in out.getvalue().splitlines()]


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
        width = get_terminal_size().columns
        lines = align_columns(header, rows) if full_width else fit_table(header, rows, width, optional_columns)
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
