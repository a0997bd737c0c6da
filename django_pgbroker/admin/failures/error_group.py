"""The screen of errors: what is the same fault, how often it was seen, whose jobs it took."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django.contrib import admin
from django.db.models import Q
from django.http import HttpRequest
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from django_pgbroker.admin.acting import ActingScreen, with_actions
from django_pgbroker.admin.audit_sections import audit_sections
from django_pgbroker.admin.display import (
    NOTHING,
    badge,
    moment,
    shorten,
)
from django_pgbroker.admin.failures.error_filters import (
    DeadFilter,
    MemberJobTypeFilter,
    MemberQueueFilter,
    MutedFilter,
    QuarantinedFilter,
)
from django_pgbroker.admin.failures.error_names import parse_fingerprint, with_job_types
from django_pgbroker.admin.keyset import Key, KeysetChangeList
from django_pgbroker.admin.screen import Rows
from django_pgbroker.domain.action import Action
from django_pgbroker.domain.instants import from_microseconds, to_microseconds
from django_pgbroker.domain.options import write_fingerprint
from django_pgbroker.models import ErrorGroup
from django_pgbroker.models.left import Left
from django_pgbroker.operations.audit_log import AuditQuery
from django_pgbroker.operations.failures.error_groups import find_error
from django_pgbroker.presenters.error_groups import error_group_sections
from django_pgbroker.presenters.text import format_count
from django_pgbroker.presenters.values import Section

#: No index serves a text search, so a page searches only this many groups.
_SEARCHED_GROUPS = 10_000


class ErrorGroupChangeList(KeysetChangeList):
    """Paginates by the time that a group was last seen. A position stores it in microseconds."""

    def get_results(self, request: HttpRequest) -> None:
        if self.query:
            self.window_rows = min(self.window_rows, _SEARCHED_GROUPS)
        super().get_results(request)

    def _key_of(self, row: Any) -> Key:
        return (to_microseconds(row.last_seen_at), row.fingerprint)

    def _beyond(self, key: Key, direction: str) -> Q:
        when: Any = from_microseconds(key[0])
        return super()._beyond((when, key[1]), direction)

    def _link_older(self, key: Key) -> None:
        super()._link_older(_in_microseconds(key))

    def _link_newer(self, key: Key) -> None:
        super()._link_newer(_in_microseconds(key))


def _in_microseconds(key: tuple[Any, ...]) -> Key:
    """Convert a key that comes from a window's edge, which is still a datetime."""
    lead, *rest = key
    return (to_microseconds(lead) if isinstance(lead, datetime) else lead, *rest)


@with_actions("error")
class ErrorGroupAdmin(ActingScreen):
    """Error groups, most recently seen first."""

    key = ("last_seen_at", "fingerprint")
    search_column = "fingerprint"
    search_fields = ("fingerprint",)
    search_help_text = gettext_lazy("Search by exception, message or fingerprint.")
    list_display = ("error", "seen", "dead", "last_seen", "flags")
    list_filter = (DeadFilter, MutedFilter, QuarantinedFilter, MemberQueueFilter, MemberJobTypeFilter)
    list_defer = ("message", "traceback")
    note = gettext_lazy("Similar failures are grouped, most recently seen first. Counts may be a few seconds old.")
    empty_note = gettext_lazy("There are no error groups.")

    def get_queryset(self, request: HttpRequest) -> Rows:
        return with_job_types(super().get_queryset(request).annotate(error_start=Left("message", 200)))

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[KeysetChangeList]:
        return ErrorGroupChangeList

    def index_serves(self, chosen: Mapping[str, str]) -> bool:
        """Only the groups with dead letters have an index."""
        return chosen == {DeadFilter.parameter_name: "1"}

    def get_search_results(self, request: HttpRequest, queryset: Rows, search_term: str) -> tuple[Rows, bool]:
        term = search_term.strip().replace("\x00", "")
        if not term:
            return queryset, False
        if (fingerprint := parse_fingerprint(term)) is not None:
            return queryset.filter(fingerprint=fingerprint), False
        return queryset.filter(Q(error_class__icontains=term) | Q(error_start__icontains=term)), False

    def serves_search(self, term: str) -> bool:
        return parse_fingerprint(term) is not None

    def phrase_of(self, row: ErrorGroup) -> str:
        return _("“%(name)s”") % {"name": row}

    def short_phrase_of(self, row: ErrorGroup) -> str:
        return _("this error group")

    def remark_on(self, action: Action, row: ErrorGroup) -> str:
        """Report how many dead letters the action applies to."""
        if action.subject != "job":
            return ""
        return ngettext(
            "This error group had %(count)s dead letter a few seconds ago. More than 2,000 are processed by a"
            " background job that reports its progress.",
            "This error group had %(count)s dead letters a few seconds ago. More than 2,000 are processed by "
            "a background job that reports its progress.",
            row.dead_count,
        ) % {"count": format_count(row.dead_count)}

    def heading_of(self, obj: ErrorGroup) -> str:
        return str(obj)

    @admin.display(description=gettext_lazy("fingerprint"))
    def number(self, group: ErrorGroup) -> SafeString:
        """An optional column for subclasses."""
        return format_html("<code>{}</code>", write_fingerprint(group.fingerprint))

    @admin.display(description=gettext_lazy("error"))
    def error(self, group: Any) -> SafeString:
        message = shorten(" ".join((group.error_start or "").split()))
        return format_html('{} <span class="pgb-under">{}</span>', str(group), message)

    @admin.display(description=gettext_lazy("count"))
    def seen(self, group: ErrorGroup) -> str:
        return format_count(group.seen_count)

    @admin.display(description=gettext_lazy("dead letters"))
    def dead(self, group: ErrorGroup) -> str:
        return format_count(group.dead_count)

    @admin.display(description=gettext_lazy("last seen"))
    def last_seen(self, group: Any) -> SafeString | str:
        return moment(group.last_seen_at, group.read_at)

    @admin.display(description=gettext_lazy("status"))
    def flags(self, group: ErrorGroup) -> SafeString | str:
        decided = (("muted", group.muted_at), ("quarantined", group.quarantined_at), ("noted", group.note))
        found = [(badge(word),) for word, value in decided if value]
        return format_html_join(" ", "{}", found) if found else NOTHING

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        history = audit_sections(request, AuditQuery(error=obj.fingerprint))
        return error_group_sections(find_error(obj.fingerprint)) + history
