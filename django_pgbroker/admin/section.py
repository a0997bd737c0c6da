"""The parts of a detail page. Built by the screens, drawn by one template."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from django.utils.safestring import SafeString


@dataclass(frozen=True)
class Table:
    """Rows under headings; a cell is a text (escaped when drawn) or ready markup."""

    headings: Sequence[str]
    rows: Sequence[Sequence[Any]]


@dataclass(frozen=True)
class Section:
    """One titled part of a detail page: facts side by side, a text that scrolls, a table, a drawing, a remark."""

    title: str
    facts: Sequence[tuple[str, Any]] = ()
    text: str | None = None
    table: Table | None = None
    drawing: SafeString | None = None
    remark: str = ""
    #: Whether the text is somebody's words, whose lines are broken, and no output, whose lines are kept.
    is_prose: bool = False
    #: The colour of what is to be noticed: ``amber`` or ``red``.
    tone: str = ""
