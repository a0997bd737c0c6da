"""Format values as HTML for the admin. Every stored value is escaped, and none is ever used as a link target."""

import re
from datetime import UTC, datetime
from typing import Any
from urllib.parse import urlencode

from django.contrib.admin import AdminSite, display
from django.db.models import Model
from django.urls import NoReverseMatch, reverse
from django.utils import dateformat
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.access import is_shared
from django_pgbroker.domain.formatting import describe_age, describe_seconds, describe_wait, short_class_name
from django_pgbroker.domain.validation import ProjectTime, describe_time
from django_pgbroker.domain.workflows.group_counts import GroupCounts
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.presenters.text import format_count
from django_pgbroker.tenancy import is_limited

#: The placeholder for an empty value.
NOTHING = "\N{EN DASH}"


def is_id(text: str) -> bool:
    """Return whether text from a URL or a form is a possible ID."""
    return text.isascii() and text.isdigit() and len(text) < 19


def badge(label: str, tone: str = "") -> SafeString:
    """Return a coloured badge for a state, outcome or status.

    Args:
        label: The ``label`` of one of our enums, which the stylesheet knows. Never pass stored text.
        tone: Another label whose colour to use.
    """
    css_class = (tone or label).replace("_", "-")
    return format_html('<span class="pgb-badge pgb-{}">{}</span>', css_class, state_label(label))


def breakable(name: str) -> SafeString:
    """Let a long name wrap after dots and underscores instead of inside a word."""
    pieces = re.split(r"(?<=[._])(?=[^._])", name)
    return format_html_join(SafeString("<wbr>"), "{}", ((piece,) for piece in pieces))


@display(description=_("job type"))
def job_type(row: Any) -> SafeString:
    return breakable(row.job_type.name)


def relative_time(when: datetime | None, read_at: datetime) -> SafeString | str:
    """Format a time relative to ``read_at``, the database's clock, with the exact time as a tooltip."""
    if when is None:
        return NOTHING
    seconds = (read_at - when).total_seconds()
    text = describe_age(seconds) if seconds >= 0 else describe_wait(-seconds)
    machine_readable = f"{when.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
    return format_html('<time datetime="{}" title="{}">{}</time>', machine_readable, describe_time(when), text)


def exact_time(when: datetime | None, read_at: datetime) -> SafeString | str:
    """Format a time in the current time zone for a detail page, followed by the relative time."""
    if when is None:
        return NOTHING
    return format_html('{} <span class="pgb-quiet">{}</span>', describe_time(when), relative_time(when, read_at))


def wall_times(when: datetime) -> list[str]:
    """Format a time in the current time zone, and also in its own zone if the clocks there differ."""
    current = ProjectTime.in_current_zone(when)
    pattern = "%Y-%m-%d %H:%M %Z" if when.second == when.microsecond == 0 else "%Y-%m-%d %H:%M:%S %Z"
    times = [current] if current.utcoffset() == when.utcoffset() else [current, when]
    return [f"{dateformat.format(each, 'D')} {each:{pattern}}" for each in times]


def local_time(when: datetime) -> SafeString:
    current, *own = wall_times(when)
    return format_html("{}{}", current, under(*own))


def under(*lines: object) -> SafeString:
    """Return the small lines under the main text of a cell. Empty lines are left out."""
    return format_html_join("", '<span class="pgb-under">{}</span>', ((each,) for each in lines if each))


def draw_bar(percent: float) -> SafeString:
    """Return a progress bar. The percentage is rounded down, so only finished work shows 100."""
    return format_html(
        '<span class="pgb-progress"><progress max="100" value="{}" aria-hidden="true"></progress> {} %</span>',
        f"{percent:.1f}",
        int(percent),
    )


def draw_stacked_bar(counts: GroupCounts) -> SafeString:
    """Return a bar with a segment per outcome and the percentage completed. Even one job gets a visible segment."""
    parts = {
        "completed": counts.completed,
        "dead": counts.failed,
        "expired": counts.expired,
        "cancelled": counts.cancelled,
        "unfinished": counts.open,
    }
    widths = {name: max(count / counts.members, 0.03) for name, count in parts.items() if count > 0}
    segments, left, scale = [], 0.0, 100 / sum(widths.values())
    for name, width in widths.items():
        segments.append((name, f"{left:.1f}", f"{width * scale:.1f}"))
        left += width * scale
    return format_html(
        '<span class="pgb-progress"><svg class="pgb-stack" role="img"><title>{}</title>{}</svg> {} %</span>',
        ", ".join(f"{format_count(parts[name])} {state_label(name)}" for name in widths),
        format_html_join("", '<rect class="pgb-stack-{}" x="{}%" width="{}%" height="100%"/>', segments),
        min(100, 100 * counts.completed // counts.members),
    )


def shorten(text: str, length: int = 120) -> str:
    return text if len(text) <= length else f"{text[:length]}…"


def shorten_error(error_class: str | None, message: str | None, length: int = 120) -> str:
    """Return the exception's class name and the start of its message, on one line."""
    if not error_class:
        return ""
    return ": ".join(filter(None, (short_class_name(error_class), shorten(" ".join((message or "").split()), length))))


def duration_between(start: datetime | None, end: datetime | None) -> str:
    return NOTHING if start is None or end is None else describe_seconds((end - start).total_seconds())


def link(site: AdminSite, model: type[Model], object_id: object, text: object) -> SafeString | str:
    """Return a link to an object's detail page, or plain text if ``site`` doesn't have that page."""
    return _link(site, model, "change", text, object_id)


def list_link(site: AdminSite, model: type[Model], text: object, **filters: object) -> SafeString | str:
    """Return a link to a filtered list, or plain text if ``site`` doesn't have that page."""
    return _link(site, model, "changelist", text, **filters)


def _link(
    site: AdminSite, model: type[Model], page: str, text: object, *args: object, **query: object
) -> SafeString | str:
    if is_limited() and is_shared(model):
        return str(text)
    name = f"{model._meta.app_label}_{model._meta.model_name}_{page}"
    try:
        url = reverse(f"admin:{name}", args=args, current_app=site.name)
    except NoReverseMatch:
        return str(text)
    if query:
        url += "?" + urlencode(query)
    return format_html('<a href="{}">{}</a>', url, text)
