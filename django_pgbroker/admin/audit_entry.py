"""The admin pages of the audit log, and the "History" section of other objects' pages."""

from collections.abc import Iterable
from typing import Any, ClassVar

from django.contrib import admin
from django.http import HttpRequest
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.base import ReadOnlyAdmin, Rows
from django_pgbroker.admin.display import NOTHING, breakable, is_id, relative_time, under
from django_pgbroker.admin.failures.error_names import name_errors, parse_fingerprint
from django_pgbroker.admin.filters import ActionFilter, ActorFilter, SourceFilter
from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.domain.validation import remove_result_key
from django_pgbroker.models import AuditEntry, ErrorGroup
from django_pgbroker.presenters.text import job_label, pretty_json, run_group_label, source_label, tenant_label
from django_pgbroker.presenters.values import Link, Section, Table

#: The maximum number of entries that a search by job ID finds, newest first.
_MAX_SEARCH_RESULTS = 1_000

#: The number of job IDs that the list shows for an entry.
_NAMED_JOBS = 3

#: The kinds of target other than jobs and run groups. A target's name is preferred to its ID.
_KINDS = {
    "limit": gettext_lazy("limit %(name)s"),
    "queue": gettext_lazy("queue %(name)s"),
    "error": gettext_lazy("error group %(name)s"),
    "breaker": gettext_lazy("circuit breaker %(name)s"),
    "job_type": gettext_lazy("job type %(name)s"),
    "signal": gettext_lazy("signal %(name)s"),
    "schedule": gettext_lazy("schedule %(name)s"),
    "worker": gettext_lazy("worker %(name)s"),
}

#: The target of an export, an erasure or a legal hold.
_DATA_KINDS = {"tenant": gettext_lazy("tenant %(name)s"), "argument": gettext_lazy("argument %(name)s")}

SHOWN_ENTRIES = 50


class AuditChangeList(KeysetChangeList):
    """Reads the names of all error groups on the page with one query."""

    def get_results(self, request: HttpRequest) -> None:
        super().get_results(request)
        _add_error_names(Viewer(self.model_admin.admin_site, request), self.result_list)


class AuditEntryAdmin(ReadOnlyAdmin):
    """The audit log, newest first."""

    changelist_class = AuditChangeList
    list_display = ("action_name", "done_to", "count", "actor", "occurred", "reason", "source_name")
    list_filter = (ActionFilter, ActorFilter, SourceFilter)
    list_defer = ("before", "after")
    note = gettext_lazy("Actions performed from the admin, management commands and code, newest first.")
    empty_note = gettext_lazy("No actions have been recorded.")
    search_fields: ClassVar[tuple[str, ...]] = (
        "reason",
        "actor",
        "action",
        *(f"target__{key}" for key in ("name", "queue", "limit", "signal", "job_type", "breaker", "tenant")),
    )
    search_help_text = gettext_lazy("Search by part of a reason, actor, action or target name, or by job ID (#12).")

    def get_queryset(self, request: HttpRequest) -> Rows:
        return super().get_queryset(request).select_related("tenant")

    def find_by_id(self, queryset: Rows, number: int) -> Rows:
        """Find the entries for a job ID, using the index on targets."""
        from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit

        page = read_audit(AuditQuery(job_id=number), limit=_MAX_SEARCH_RESULTS)
        return queryset.filter(pk__in=[entry.pk for entry in page.rows])

    def find_exact_matches(self, queryset: Rows, term: str) -> Rows:
        """A number without ``#`` can be a job ID as well as part of a reason."""
        number = remove_result_key(term.removeprefix("#"))
        return self.find_by_id(queryset, int(number)) if is_id(number) else queryset.none()

    def get_heading(self, obj: AuditEntry) -> str:
        return str(obj)

    @admin.display(description=gettext_lazy("target"))
    def done_to(self, entry: Any) -> SafeString:
        tenant = tenant_label(entry.tenant.name) if entry.tenant else ""
        return format_html("{}{}", _name_target(entry), under(tenant))

    @admin.display(description=gettext_lazy("action"))
    def action_name(self, entry: AuditEntry) -> SafeString:
        return breakable(entry.action)

    @admin.display(description=gettext_lazy("source"))
    def source_name(self, entry: AuditEntry) -> str:
        return source_label(entry.source)

    @admin.display(description=gettext_lazy("time"))
    def occurred(self, entry: Any) -> SafeString | str:
        return relative_time(entry.occurred_at, entry.read_at)

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        from django_pgbroker.operations.queries.audit_log import read_changes

        _add_error_names(Viewer(self.admin_site, request), [obj])
        facts = [
            (_("Action"), obj.action),
            (_("Target"), _name_target(obj)),
            (_("Count"), obj.count),
            (_("Actor"), obj.actor),
            (_("Source"), source_label(obj.source)),
            (_("Time"), obj.occurred_at),
            (_("Tenant"), obj.tenant.name if obj.tenant else NOTHING),
            (_("Reason"), obj.reason),
        ]
        before, after = read_changes(obj)
        stored = ((_("Target"), obj.target), (_("Before"), before), (_("After"), after))
        texts = [Section(title, text=pretty_json(value)) for title, value in stored if value is not None]
        return [Section(_("Action"), facts), *texts]


def _add_error_names(viewer: Viewer, entries: Iterable[Any]) -> None:
    if not viewer.can_view(ErrorGroup):
        return
    fingerprints = {
        entry: parse_fingerprint(str(entry.target["error"]))
        for entry in entries
        if isinstance(entry.target, dict) and "error" in entry.target
    }
    names = name_errors(fingerprints.values())
    for entry, fingerprint in fingerprints.items():
        entry.error_name = names.get(fingerprint, "")


def _name_target(entry: AuditEntry) -> str:
    return getattr(entry, "error_name", "") or describe_target(entry.target)


def describe_target(target: Any) -> str:
    """Describe an entry's target: ``job 7``, ``queue mail``, ``jobs 1, 2, 3 …``."""
    if not isinstance(target, dict):
        return NOTHING
    for kind, label in _KINDS.items():
        if kind in target:
            return label % {"name": target.get("name") or target[kind]}
    jobs = target.get("jobs") or []
    if not jobs and "run_group" in target:
        return run_group_label(target["name"])
    if not jobs:
        selected = ", ".join(label % {"name": target[kind]} for kind, label in _DATA_KINDS.items() if kind in target)
        return _("jobs matching a filter") if "filter" in target else selected or NOTHING
    ids = ", ".join(str(job) for job in jobs[:_NAMED_JOBS])
    if len(jobs) == 1:
        return job_label(ids)
    return _("jobs %(ids)s") % {"ids": f"{ids} …" if len(jobs) > _NAMED_JOBS else ids}


def audit_sections(request: HttpRequest, **filters: Any) -> list[Section]:
    """Return the history of an object. ``filters`` are fields of ``AuditQuery``."""
    from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit

    if not request.user.has_perm("django_pgbroker.view_auditentry"):
        return []
    page = read_audit(AuditQuery(**filters), limit=SHOWN_ENTRIES)
    rows = [
        (Link("auditentry", each.pk, each.action), each.actor, each.occurred_at, each.reason, source_label(each.source))
        for each in page.rows
    ]
    remark = "" if rows else _("No actions have been recorded.")
    if page.next_before is not None:
        remark = _("Showing the latest %(count)s. See the audit log for older entries.") % {"count": SHOWN_ENTRIES}
    table = Table((_("Action"), _("Actor"), _("Time"), _("Reason"), _("Source")), rows)
    return [Section(_("History"), table=table, remark=remark)]
