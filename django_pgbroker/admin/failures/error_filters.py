"""The filters beside the list of errors, and that of dead letters by their error."""

from typing import Any, cast

from django.contrib.admin import ModelAdmin, SimpleListFilter
from django.contrib.admin.options import IncorrectLookupParameters
from django.db.models import OuterRef, Q, QuerySet, Subquery
from django.http import HttpRequest
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.display import is_key, shorten
from django_pgbroker.admin.failures.error_names import parse_fingerprint, with_job_types
from django_pgbroker.admin.filters import JobTypeFilter, QueueFilter, SwitchFilter
from django_pgbroker.admin.viewer import Viewer
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.options import read_fingerprint, write_fingerprint
from django_pgbroker.models import ErrorGroup, ErrorGroupMember
from django_pgbroker.models.left import Left
from django_pgbroker.models.querysets import ArchivedJobQuerySet

#: The number of error groups that the dead letter filter offers. Others still work in a link.
_OFFERED = 20


class DeadFilter(SwitchFilter):
    title = gettext_lazy("dead letters")
    parameter_name = "dead"
    condition = Q(dead_count__gt=0)
    words = (gettext_lazy("with dead letters"), gettext_lazy("without dead letters"))


class MutedFilter(SwitchFilter):
    title = gettext_lazy("mute status")
    parameter_name = "muted"
    condition = Q(muted_at__isnull=False)
    words = (gettext_lazy("muted"), gettext_lazy("not muted"))


class QuarantinedFilter(SwitchFilter):
    title = gettext_lazy("quarantine status")
    parameter_name = "quarantined"
    condition = Q(quarantined_at__isnull=False)
    words = (gettext_lazy("quarantined"), gettext_lazy("not quarantined"))


class _MemberFilter(SimpleListFilter):
    """Filters error groups by a column of their members. Mix it in before a ``NameFilter``."""

    column: str

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        chosen = self.value()
        if chosen is None:
            return queryset
        if not is_key(chosen):
            raise IncorrectLookupParameters(f"Invalid {self.parameter_name} ID: {chosen!r}.")
        members = ErrorGroupMember.objects.filter(fingerprint=OuterRef("fingerprint"), **{self.column: int(chosen)})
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
        chosen, offered = request.GET.get(self.parameter_name, ""), {}
        if Viewer(model_admin.admin_site, request).can_view(ErrorGroup):
            groups = with_job_types(ErrorGroup.objects.only("error_class").annotate(start=Left("message", 41)))
            shown = groups.filter(dead_count__gt=0).order_by("-last_seen_at", "-fingerprint")[:_OFFERED]
            if (fingerprint := parse_fingerprint(chosen)) is not None:
                shown = shown.union(groups.filter(pk=fingerprint), all=True)
            for group in shown:
                offered[write_fingerprint(group.pk)] = f"{group}: {shorten(group.start or '', 40)}".removesuffix(": ")
        if chosen:
            offered.setdefault(chosen, chosen)
        return list(offered.items())

    def queryset(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
        chosen = self.value()
        if chosen is None:
            return queryset
        try:
            return cast("ArchivedJobQuerySet", queryset).died_of(read_fingerprint(chosen))
        except InvalidOption as error:
            raise IncorrectLookupParameters(str(error)) from None
