"""Print tables and fields: aligned on a terminal, tab-separated in a pipe, or as JSON."""

import json
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from shutil import get_terminal_size
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.text import make_printable
from django_pgbroker.management.columns import align_columns
from django_pgbroker.management.database_output import DatabaseOutput
from django_pgbroker.management.fitting import fit

#: Scripts read the header line of piped output, so column names never change. A terminal shows these labels instead.
_TERMINAL_LABELS = {
    "culprit": "root cause",
    "deaths": "crashes",
    "leaves": "paused",
    "marks": "flags",
    "ordered": "resize to",
    "standing": "status",
    "up": "uptime",
}


def write_rows(
    out: OutputWrapper,
    header: Sequence[str],
    rows: Sequence[Sequence[str]],
    empty: str = "",
    *,
    is_whole: bool = False,
    optional_columns: Sequence[str] = (),
) -> None:
    """Print a table with a header line. Cells are aligned on a terminal, and otherwise separated by tabs.

    Args:
        empty: The text that a terminal shows if there are no rows.
        is_whole: Whether a terminal shows long cells in full.
        optional_columns: The columns to drop on a narrow terminal, least important first.
    """
    if not out.isatty():
        lines = ["\t".join(map(make_printable, row)) for row in [header, *rows]]
        if isinstance(out, DatabaseOutput):
            out.write_piped_table(lines[0], lines[1:])
            return
    elif rows:
        header = [_TERMINAL_LABELS.get(name, name) for name in header]
        lines = align_columns(
            *((header, rows) if is_whole else fit(header, rows, get_terminal_size().columns, optional_columns))
        )
    else:
        lines = [empty] if empty else []
    if lines:
        out.write("\n".join(lines))


def write_facts(out: OutputWrapper, facts: Sequence[tuple[str, str]]) -> None:
    """Print one name and value per line. A multi-line value is indented below its name."""
    width = max(len(name) for name, _ in facts)
    for unsafe, text in facts:
        name = make_printable(unsafe)
        lines = [make_printable(line) for line in text.split("\n")]
        if len(lines) == 1:
            out.write(f"{name.ljust(width)}  {lines[0]}" if out.isatty() else f"{name}\t{lines[0]}")
        else:
            out.write("\n".join([name, *(f"    {line}" for line in lines)]))


def write_json(out: OutputWrapper, value: Mapping[str, Any]) -> None:
    """Print one JSON object, with times in ISO 8601 and UTC."""
    out.write(json.dumps(value, indent=2, default=_encode))


def write_moment(when: datetime | None) -> str:
    """Format a time such as ``2026-11-30T13:56:14Z``. Return an empty string for ``None``."""
    return "" if when is None else f"{when.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"


def _encode(value: object) -> str:
    return value.astimezone(UTC).isoformat() if isinstance(value, datetime) else str(value)
