"""What was done to one job, queue or worker, on its page: for those who may see the audit log."""

from datetime import datetime

from django.contrib.admin import AdminSite
from django.http import HttpRequest
from django.utils.translation import gettext as _

from django_pgbroker.admin.display import NOTHING, link, moment
from django_pgbroker.admin.section import Section, Table
from django_pgbroker.admin.text import source_label
from django_pgbroker.models import AuditEntry
from django_pgbroker.operations.audit_log import AuditQuery, read_audit

#: Older actions are left to the audit log itself.
SHOWN_ACTS = 50


def audit_sections(site: AdminSite, request: HttpRequest, query: AuditQuery, read_at: datetime) -> list[Section]:
    """The newest actions on something, in a section of their own.

    Args:
        site: for the links.
        request: of whom.
        query: what it is.
        read_at: the database's clock when the page was read.
    """
    if not request.user.has_perm("django_pgbroker.view_auditentry"):
        return []
    page = read_audit(query, limit=SHOWN_ACTS)
    rows = [
        (
            link(site, AuditEntry, entry.pk, entry.action),
            entry.actor,
            moment(entry.occurred_at, read_at),
            entry.reason or NOTHING,
            source_label(entry.source),
        )
        for entry in page.rows
    ]
    remark = "" if rows else _("No actions have been recorded.")
    if page.next_before is not None:
        remark = _("Showing the latest %(count)s. See the audit log for older entries.") % {"count": SHOWN_ACTS}
    table = Table((_("Action"), _("Actor"), _("Time"), _("Reason"), _("Source")), rows)
    return [Section(_("History"), table=table if rows else None, remark=remark)]
