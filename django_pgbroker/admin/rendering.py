"""Render the presenters' sections and values as HTML. Strings are escaped unless they are already marked safe.

Long values are truncated, and can be downloaded from the same URL.
"""

from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any

from django.apps import apps
from django.contrib.admin import AdminSite
from django.http import Http404, HttpRequest, HttpResponse
from django.template.defaultfilters import filesizeformat
from django.utils.html import conditional_escape, format_html, format_html_join
from django.utils.http import content_disposition_header, urlencode
from django.utils.safestring import SafeData, SafeString
from django.utils.text import slugify
from django.utils.translation import gettext as _

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.display import (
    NOTHING,
    badge,
    breakable,
    draw_bar,
    draw_stacked_bar,
    exact_time,
    link,
    list_link,
    local_time,
    relative_time,
    shorten,
)
from django_pgbroker.admin.failures.error_names import name_errors
from django_pgbroker.admin.schedules.heatmap import draw_heatmap
from django_pgbroker.admin.workflows.signal_links import send_button
from django_pgbroker.domain.failures.tracebacks import TRACEBACK_LIMIT
from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.models import ErrorGroup
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.schedules.history import Heatmap
from django_pgbroker.presenters.text import format_count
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
    Table,
    joined,
)

#: The query parameter that names the section to download.
DOWNLOAD = "download"

#: A stored traceback is always shown in full.
_MAX_TEXT_LENGTH = TRACEBACK_LIMIT
_MAX_CELL_LENGTH = 1_000
_MAX_JSON_CELL_LENGTH = 120


def truncate_section(section: Section) -> Section:
    """Return the section with its long values cut, and a download link if there were any."""
    truncated, full_text = _split_long_values(section)
    return (
        replace(truncated, remark=joined(" ", [section.remark, _download_link(section, full_text)]))
        if full_text
        else section
    )


def download_section(sections: list[Section], name: str, prefix: str) -> HttpResponse:
    """Return the values that were cut from a section. Pass only the sections that the user may see."""
    for section in sections:
        if _section_name(section) == name and (full_text := _split_long_values(section)[1]):
            disposition = content_disposition_header(as_attachment=True, filename=f"{prefix}-{name}.txt")
            headers = {"Content-Disposition": disposition, "X-Content-Type-Options": "nosniff"}
            return HttpResponse(full_text, content_type="text/plain; charset=utf-8", headers=headers)
    raise Http404(_("This page has no such value to download."))


def _split_long_values(section: Section) -> tuple[Section, str]:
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


def _section_name(section: Section) -> str:
    """Identify a section by its title. Its position changes, because a running job gains and loses sections."""
    return slugify(section.title, allow_unicode=True)


def _download_link(section: Section, full_text: str) -> SafeString:
    return format_html(
        '{} <a href="?{}">{}</a>',
        _("Long values are truncated."),
        urlencode({DOWNLOAD: _section_name(section)}),
        _("Download the full text (%(size)s)") % {"size": filesizeformat(len(full_text.encode()))},
    )


@dataclass(frozen=True)
class HtmlRenderer:
    """Renders for one admin site.

    Attributes:
        now: The database's clock when the page was read.
        request: Without a request, anything that needs a permission is left out.
    """

    site: AdminSite
    now: datetime
    request: HttpRequest | None = None

    def sections(self, sections: list[Section]) -> list[Section]:
        """Return the sections that the user may see, with their values rendered."""
        return [
            replace(
                each,
                facts=[(label, self._field(value) or NOTHING) for label, value in each.facts],
                table=self._table(each.table) if each.table and each.table.rows else None,
                drawing=each.drawing and self.value(each.drawing),
                remark=each.remark and self.value(each.remark),
            )
            for each in map(truncate_section, self.visible(sections))
        ]

    def visible(self, sections: list[Section]) -> list[Section]:
        """Return the sections that have content and that the user may see."""
        return [each for each in sections if not each.is_empty and self._may(each.permission)]

    def value(self, value: Any) -> str:  # noqa: PLR0911, PLR0912 (one case per type)
        match value:
            case None | "":
                return NOTHING
            case int():
                return format_count(value)
            case datetime():
                return relative_time(value, self.now)
            case timedelta():
                return describe_seconds(value.total_seconds())
            case ExactTime(at, zone):
                return local_time(at.astimezone(zone)) if zone else exact_time(at, self.now)
            case LocalTime(at):
                return local_time(at)
            case Label(label):
                return state_label(label)
            case Badge(label, tone):
                return badge(label, tone)
            case Bar(percent, counts):
                return draw_stacked_bar(counts) if counts else draw_bar(percent)
            case Styled("name", text):
                return breakable(text)
            case Styled("excerpt", text):
                return shorten(" ".join(text.split()))
            case Styled("json", text):
                return text
            case Styled("code", text):
                return format_html("<code>{}</code>", text)
            case Styled("note", text):
                return format_html('<span class="pgb-clock-note">{}</span>', text)
            case Link(model) | ListLink(model) if self._is_hidden(model):
                return value.text if isinstance(value, Link) or value.plain else ""
            case Link("errorgroup", pk, text) if self.request:
                return link(self.site, ErrorGroup, pk, name_errors([pk]).get(pk, text))
            case Link(model, pk, text):
                return link(self.site, apps.get_model("django_pgbroker", model), pk, text)
            case ListLink(model, filters, text):
                is_shown = self._may(value.permission)
                return (
                    list_link(self.site, apps.get_model("django_pgbroker", model), text, **filters) if is_shown else ""
                )
            case SendSignal(name, tenant):
                return send_button(self.site, self.request, name, tenant) if self.request else ""
            case Joined(separator, parts):
                shown = filter(None, map(self.value, parts))
                return format_html_join(conditional_escape(separator), "{}", [(part,) for part in shown])
            case Heatmap():
                return draw_heatmap(value)
        return value if isinstance(value, str) else str(value)

    def _field(self, value: Any) -> str:
        return self.value(ExactTime(value) if isinstance(value, datetime) else value)

    def _table(self, table: Table) -> Table:
        """Leave out the columns that are empty in every row."""
        kept = [
            index for index in range(len(table.headings)) if any(row[index] not in (None, "") for row in table.rows)
        ]
        rows = [[self.value(row[index]) for index in kept] for row in table.rows]
        return Table([table.headings[index] for index in kept], rows)

    def _is_hidden(self, model_name: str) -> bool:
        model = apps.get_model("django_pgbroker", model_name)
        return self.request is not None and not Viewer(self.site, self.request).can_view(model)

    def _may(self, permission: str) -> bool:
        return not permission or bool(self.request and self.request.user.has_perm(f"django_pgbroker.{permission}"))
