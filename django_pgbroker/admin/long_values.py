"""Truncate long values on a detail page, and offer them as a download from the same URL."""

from dataclasses import replace
from typing import Any

from django.http import Http404, HttpResponse
from django.utils.html import format_html
from django.utils.http import content_disposition_header, urlencode
from django.utils.safestring import SafeData, SafeString
from django.utils.text import slugify
from django.utils.translation import gettext as _

from django_pgbroker.admin.display import shorten
from django_pgbroker.domain.failures.tracebacks import TRACEBACK_LIMIT
from django_pgbroker.domain.sizes import describe_bytes
from django_pgbroker.presenters.values import Section, Styled, joined

#: The query parameter that names the section to download.
DOWNLOAD = "download"

#: A stored traceback is always shown in full.
_MAX_TEXT_LENGTH = TRACEBACK_LIMIT
_MAX_CELL_LENGTH = 1_000
_MAX_JSON_CELL_LENGTH = 120


def truncate_section(section: Section) -> Section:
    """Return the section with its long values cut, and a download link if there were any."""
    truncated, full_text = _split(section)
    return replace(truncated, remark=joined(" ", [section.remark, _link(section, full_text)])) if full_text else section


def download_section(sections: list[Section], name: str, prefix: str) -> HttpResponse:
    """Return the values that were cut from a section. Pass only the sections that the user may see."""
    for section in sections:
        if _name(section) == name and (full_text := _split(section)[1]):
            disposition = content_disposition_header(as_attachment=True, filename=f"{prefix}-{name}.txt")
            headers = {"Content-Disposition": disposition, "X-Content-Type-Options": "nosniff"}
            return HttpResponse(full_text, content_type="text/plain; charset=utf-8", headers=headers)
    raise Http404(_("This page has no such value to download."))


def _split(section: Section) -> tuple[Section, str]:
    """Return the truncated section and the full text of the values that were cut."""
    full: list[str] = []

    def cut(value: Any, label: Any, limit: int = _MAX_CELL_LENGTH) -> Any:
        if isinstance(value, Styled) and value.style == "json":
            return cut(value.text, label, _MAX_JSON_CELL_LENGTH)
        if not isinstance(value, str) or isinstance(value, SafeData) or len(value) <= limit:
            return value
        full.append(f"{label}: {value}" if label else value)
        return shorten(value, limit)

    facts = [(label, cut(value, label)) for label, value in section.facts]
    if table := section.table:
        table = replace(table, rows=[[cut(cell, row[0]) for cell in row] for row in table.rows])
    return replace(section, facts=facts, table=table, text=cut(section.text, "", _MAX_TEXT_LENGTH)), "\n\n".join(full)


def _name(section: Section) -> str:
    """Identify a section by its title. Its position changes, because a running job gains and loses sections."""
    return slugify(section.title, allow_unicode=True)


def _link(section: Section, full_text: str) -> SafeString:
    return format_html(
        '{} <a href="?{}">{}</a>',
        _("Long values are truncated."),
        urlencode({DOWNLOAD: _name(section)}),
        _("Download the full text (%(size)s)") % {"size": describe_bytes(len(full_text.encode()))},
    )
