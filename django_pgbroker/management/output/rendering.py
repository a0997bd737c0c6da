"""Render the presenters' sections as text, for the ``show`` commands."""

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime, timedelta
from typing import Any

from django.core.management.base import OutputWrapper
from django.utils import translation

from django_pgbroker.domain.formatting import describe_age, describe_seconds, describe_wait
from django_pgbroker.domain.text import make_printable
from django_pgbroker.management.output.audit import AUDIT_COLUMNS, audit_row
from django_pgbroker.management.output.text import format_time, write_fields, write_rows
from django_pgbroker.operations.schedules.history import Heatmap
from django_pgbroker.presenters.values import (
    Badge,
    Bar,
    ExactTime,
    Joined,
    Label,
    Link,
    ListLink,
    LocalTime,
    Section,
    SendSignal,
    Styled,
)

_GLYPHS = {"none": "·", "made": "▪", "skipped": "s", "missed": "m", "failed": "X"}


def describe_due_time(next_run_at: datetime, now: datetime) -> str:
    """Return a relative due time, such as ``in 4 min`` or ``due 3 s ago``."""
    seconds = (next_run_at - now).total_seconds()
    return describe_wait(seconds) if seconds > 0 else f"due {describe_age(-seconds)}"


def draw_heatmap(heatmap: Heatmap) -> list[str]:
    """Draw one line per week, starting on Monday, with a character for each day's worst outcome."""
    lines: list[str] = []
    for number, day in enumerate(heatmap.days):
        if number == 0 or day.day.weekday() == 0:
            lines.append(f"{day.day:%Y-%m-%d}  {' ' * day.day.weekday()}")
        lines[-1] += _GLYPHS[day.worst]
    legend = ", ".join(f"{glyph} {'created' if outcome == 'made' else outcome}" for outcome, glyph in _GLYPHS.items())
    return [*lines, legend]


def write_page(
    out: OutputWrapper,
    present: Callable[[], list[Section]],
    *,
    identity: Sequence[tuple[str, str]] = (),
    now: datetime | None = None,
    history: Sequence[Any] = (),
    next_steps: Iterable[str] = (),
) -> None:
    """Print a detail page.

    Args:
        out: The command's ``stdout``.
        present: Returns the sections. It is called with English active, because scripts read the output.
        identity: The fields that come first, in place of the admin page's heading.
        now: The database's clock, for relative times.
        history: Audit log entries, newest first.
        next_steps: Commands to suggest.
    """
    with translation.override("en"):
        sections = [section for section in present() if not section.is_empty]
    if identity:
        write_fields(out, identity)
    for section in sections:
        _write_section(out, section, now)
    if history:
        out.write("\nHistory:")
        write_rows(out, AUDIT_COLUMNS, [audit_row(entry) for entry in history])
    if steps := [f"  {make_printable(step)}" for step in dict.fromkeys(next_steps)]:
        out.write("\n".join(["\nNext steps:", *steps]))


def _write_section(out: OutputWrapper, section: Section, now: datetime | None) -> None:
    out.write(f"\n{make_printable(section.title)}:")
    fields = [(label[0].lower() + label[1:], _text(value, now)) for label, value in section.facts]
    if fields := [(label, text) for label, text in fields if text]:
        write_fields(out, fields)
    if (table := section.table) and table.rows:
        names = table.names.replace("_", " ").split(",")
        rows = [[_text(cell) for cell in row] for row in table.rows]
        write_rows(out, names, rows, full_width=table.full_width)
    if section.drawing:
        out.write("\n".join(draw_heatmap(section.drawing)))
    if remark := _text(section.remark):
        out.write(make_printable(remark))
    if section.text:
        out.write("\n".join(f"    {make_printable(line)}" for line in section.text.rstrip().split("\n")))


def _text(value: Any, now: datetime | None = None) -> str:  # noqa: PLR0911 (one case per type)
    match value:
        case None | SendSignal():
            return ""
        case datetime():
            return format_time(value)
        case timedelta():
            return describe_seconds(value.total_seconds())
        case ExactTime(at):
            return f"{format_time(at)}, {describe_due_time(at, now)}" if now else format_time(at)
        case LocalTime(at):
            return f"{at:%a %Y-%m-%d %H:%M:%S %Z}"
        case Label(text) | Badge(text) | Styled(_, text):
            return text
        case Bar(percent):
            return f"{int(percent)}%"
        case Link():
            return value.plain or value.text
        case ListLink():
            return value.plain
        case Joined(separator, parts):
            return separator.join(filter(None, map(_text, parts)))
    return str(value)
