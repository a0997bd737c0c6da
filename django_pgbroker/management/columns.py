"""Align text in columns."""

from collections.abc import Sequence

from django_pgbroker.domain.text import make_printable


def align_columns(header: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    """Return the header line and the rows, with control characters escaped and at least two spaces between columns."""
    table = [tuple(make_printable(cell) for cell in row) for row in [header, *rows]]
    widths = [max(len(row[column]) for row in table) for column in range(len(header))]
    return ["  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in table]
