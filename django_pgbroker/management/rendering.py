"""Render the presenters' sections as text, for the ``show`` commands."""

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime, timedelta
from typing import Any

from django.core.management.base import OutputWrapper
from django.utils import translation

from django_pgbroker.domain.durations import describe_seconds
from django_pgbroker.domain.text import make_printable
from django_pgbroker.management.audit_rows import AUDIT_HEAD, audit_row
from django_pgbroker.management.graph_drawing import can_draw
from django_pgbroker.management.listing import write_facts, write_moment, write_rows
from django_pgbroker.management.schedule_rows import draw_strip, tell_wait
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
        write_facts(out, identity)
    for section in sections:
        _write_section(out, section, now)
    if history:
        out.write("\nHistory:")
        write_rows(out, AUDIT_HEAD, [audit_row(entry) for entry in history])
    if steps := [f"  {make_printable(step)}" for step in dict.fromkeys(next_steps)]:
        out.write("\n".join(["\nNext steps:", *steps]))


def _write_section(out: OutputWrapper, section: Section, now: datetime | None) -> None:
    out.write(f"\n{make_printable(section.title)}:")
    fields = [(label[0].lower() + label[1:], _text(value, now)) for label, value in section.facts]
    if fields := [(label, text) for label, text in fields if text]:
        write_facts(out, fields)
    if (table := section.table) and table.rows:
        names = table.names.replace("_", " ").split(",")
        write_rows(out, names, [[_text(cell) for cell in row] for row in table.rows], is_whole=table.is_whole)
    if section.drawing:
        out.write("\n".join(draw_strip(section.drawing, is_plain=not can_draw(out))))
    if remark := _text(section.remark):
        out.write(make_printable(remark))
    if section.text:
        out.write("\n".join(f"    {make_printable(line)}" for line in section.text.rstrip().split("\n")))


def _text(value: Any, now: datetime | None = None) -> str:  # noqa: PLR0911 (one case per type)
    match value:
        case None | SendSignal():
            return ""
        case datetime():
            return write_moment(value)
        case timedelta():
            return describe_seconds(value.total_seconds())
        case ExactTime(at):
            return f"{write_moment(at)}, {tell_wait(at, now)}" if now else write_moment(at)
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
