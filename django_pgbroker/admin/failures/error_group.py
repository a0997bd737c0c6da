"""The admin pages of error groups and their list filters, including the filter of dead letters by error."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, cast

from django.contrib import admin
from django.contrib.admin import ModelAdmin, SimpleListFilter
from django.contrib.admin.options import IncorrectLookupParameters
from django.db.models import OuterRef, Q, QuerySet, Subquery
from django.http import HttpRequest
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.actions.base import ActionAdmin, with_actions
from django_pgbroker.admin.audit_entry import audit_sections
from django_pgbroker.admin.base import Rows
from django_pgbroker.admin.display import NOTHING, badge, is_id, relative_time, shorten
from django_pgbroker.admin.failures.error_names import parse_fingerprint, with_job_types
from django_pgbroker.admin.filters import BooleanFilter, JobTypeFilter, QueueFilter
from django_pgbroker.admin.pagination import Key, KeysetChangeList
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.timestamps import from_microseconds, to_microseconds
from django_pgbroker.domain.validation import read_fingerprint, write_fingerprint
from django_pgbroker.models import ErrorGroup, ErrorGroupMember
from django_pgbroker.models.managers import ArchivedJobQuerySet, Left
from django_pgbroker.presenters.text import format_count
from django_pgbroker.presenters.values import ListLink, Section

#: The number of error groups that the dead letter filter offers. Others still work in a link.
_MAX_CHOICES = 20

#: No index serves a text search, so a page searches only this many groups.
_SEARCHED_GROUPS = 10_000


class DeadFilter(BooleanFilter):
    title = gettext_lazy("dead letters")
    parameter_name = "dead"
    condition = Q(dead_count__gt=0)
    labels = (gettext_lazy("with dead letters"), gettext_lazy("without dead letters"))


class MutedFilter(BooleanFilter):
    title = gettext_lazy("mute status")
    parameter_name = "muted"
    condition = Q(muted_at__isnull=False)
    labels = (gettext_lazy("muted"), gettext_lazy("not muted"))


class QuarantinedFilter(BooleanFilter):
    title = gettext_lazy("quarantine status")
    parameter_name = "quarantined"
    condition = Q(quarantined_at__isnull=False)
    labels = (gettext_lazy("quarantined"), gettext_lazy("not quarantined"))


class _MemberFilter(SimpleListFilter):
    """Filters error groups by a column of their members. Mix it in before a ``NameFilter``."""

    column: str

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        selected = self.value()
        if selected is None:
            return queryset
        if not is_id(selected):
            raise IncorrectLookupParameters(f"Invalid {self.parameter_name} ID: {selected!r}.")
        members = ErrorGroupMember.objects.filter(fingerprint=OuterRef("fingerprint"), **{self.column: int(selected)})
        # Use a scalar subquery for each row. EXISTS would become a join that reads the members of all groups.
        found: QuerySet[Any, Any] = queryset.alias(member=Subquery(members.values("pk")[:1]))
        return found.filter(member__isnull=False)


class MemberQueueFilter(_MemberFilter, QueueFilter):
    """Filters error groups by the queue of a failed job."""


class MemberJobTypeFilter(_MemberFilter, JobTypeFilter):
    """Filters error groups by the type of a failed job."""


class FingerprintFilter(SimpleListFilter):
    """Filters dead letters by error group."""

    title = gettext_lazy("error group")
    parameter_name = "fingerprint"

    def lookups(self, request: HttpRequest, model_admin: "ModelAdmin[Any]") -> list[tuple[str, str]]:
        """Offer the latest error groups that have dead letters, and the selected one."""
        selected, offered = request.GET.get(self.parameter_name, ""), {}
        if Viewer(model_admin.admin_site, request).can_view(ErrorGroup):
            groups = with_job_types(ErrorGroup.objects.only("error_class").annotate(start=Left("message", 41)))
            shown = groups.filter(dead_count__gt=0).order_by("-last_seen_at", "-fingerprint")[:_MAX_CHOICES]
            if (fingerprint := parse_fingerprint(selected)) is not None:
                shown = shown.union(groups.filter(pk=fingerprint), all=True)
            for group in shown:
                offered[write_fingerprint(group.pk)] = f"{group}: {shorten(group.start or '', 40)}".removesuffix(": ")
        if selected:
            offered.setdefault(selected, selected)
        return list(offered.items())

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        selected = self.value()
        if selected is None:
            return queryset
        try:
            return cast("ArchivedJobQuerySet", queryset).with_fingerprint(read_fingerprint(selected))
        except InvalidOption as error:
            raise IncorrectLookupParameters(str(error)) from None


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
class ErrorGroupAdmin(ActionAdmin):
    """Error groups, most recently seen first."""

    key = ("last_seen_at", "fingerprint")
    search_column = "fingerprint"
    search_fields = ("fingerprint",)
    search_help_text = gettext_lazy("Search by exception, message or fingerprint.")
    changelist_class = ErrorGroupChangeList
    list_display = ("error", "seen", "dead", "last_seen", "flags")
    list_filter = (DeadFilter, MutedFilter, QuarantinedFilter, MemberQueueFilter, MemberJobTypeFilter)
    list_defer = ("message", "traceback")
    note = gettext_lazy("Similar failures are grouped, most recently seen first. Counts may be a few seconds old.")
    empty_note = gettext_lazy("There are no error groups.")

    def get_queryset(self, request: HttpRequest) -> Rows:
        return with_job_types(super().get_queryset(request).annotate(error_start=Left("message", 200)))

    def is_filter_indexed(self, filters: Mapping[str, str]) -> bool:
        """Only the groups with dead letters have an index."""
        return filters == {DeadFilter.parameter_name: "1"}

    def get_search_results(self, request: HttpRequest, queryset: Rows, search_term: str) -> tuple[Rows, bool]:
        term = search_term.strip().replace("\x00", "")
        if not term:
            return queryset, False
        if (fingerprint := parse_fingerprint(term)) is not None:
            return queryset.filter(fingerprint=fingerprint), False
        return queryset.filter(Q(error_class__icontains=term) | Q(error_start__icontains=term)), False

    def is_search_indexed(self, term: str) -> bool:
        return parse_fingerprint(term) is not None

    def describe_row(self, row: ErrorGroup) -> str:
        return _("“%(name)s”") % {"name": row}

    def describe_row_briefly(self, row: ErrorGroup) -> str:
        return _("this error group")

    def get_heading(self, obj: ErrorGroup) -> str:
        return str(obj)

    @admin.display(description=gettext_lazy("fingerprint"))
    def number(self, group: ErrorGroup) -> SafeString:
        """An optional column for subclasses."""
        return format_html("<code>{}</code>", write_fingerprint(group.fingerprint))

    @admin.display(description=gettext_lazy("error"))
    def error(self, group: Any) -> SafeString:
        message = shorten(" ".join((group.error_start or "").split()))
        return format_html('{} <span class="pgb-under">{}</span>', str(group), message)

    @admin.display(description=gettext_lazy("failed attempts"))
    def seen(self, group: ErrorGroup) -> str:
        return format_count(group.seen_count)

    @admin.display(description=gettext_lazy("dead letters"))
    def dead(self, group: ErrorGroup) -> str:
        filters = {"fingerprint": write_fingerprint(group.fingerprint)}
        return self.html(group, group.dead_count and ListLink("deadletter", filters, format_count(group.dead_count)))

    @admin.display(description=gettext_lazy("last seen"))
    def last_seen(self, group: Any) -> SafeString | str:
        return relative_time(group.last_seen_at, group.read_at)

    @admin.display(description=gettext_lazy("status"))
    def flags(self, group: ErrorGroup) -> SafeString | str:
        flag_values = (("muted", group.muted_at), ("quarantined", group.quarantined_at), ("noted", group.note))
        found = [(badge(label),) for label, value in flag_values if value]
        return format_html_join(" ", "{}", found) if found else NOTHING

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        from django_pgbroker.admin.celery_tasks import describe_dead_letter_tries
        from django_pgbroker.operations.failures.error_groups import find_error
        from django_pgbroker.presenters.error_groups import error_group_sections

        history = audit_sections(request, error=obj.fingerprint)
        detail = find_error(obj.fingerprint)
        return error_group_sections(detail, describe_dead_letter_tries(detail.dead_letters)) + history
