"""The audit log entries of one object, for its admin page."""

from django.http import HttpRequest
from django.utils.translation import gettext as _

from django_pgbroker.operations.audit_log import AuditQuery, read_audit
from django_pgbroker.presenters.text import source_label
from django_pgbroker.presenters.values import Link, Section, Table

SHOWN_ENTRIES = 50


def audit_sections(request: HttpRequest, query: AuditQuery) -> list[Section]:
    if not request.user.has_perm("django_pgbroker.view_auditentry"):
        return []
    page = read_audit(query, limit=SHOWN_ENTRIES)
    rows = [
        (Link("auditentry", each.pk, each.action), each.actor, each.occurred_at, each.reason, source_label(each.source))
        for each in page.rows
    ]
    remark = "" if rows else _("No actions have been recorded.")
    if page.next_before is not None:
        remark = _("Showing the latest %(count)s. See the audit log for older entries.") % {"count": SHOWN_ENTRIES}
    table = Table((_("Action"), _("Actor"), _("Time"), _("Reason"), _("Source")), rows)
    return [Section(_("History"), table=table, remark=remark)]
