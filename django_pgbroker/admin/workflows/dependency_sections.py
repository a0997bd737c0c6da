"""What a job waits for and what waits for it, on its page."""

from typing import Any

from django.contrib.admin import AdminSite
from django.http import HttpRequest
from django.utils.html import format_html
from django.utils.translation import gettext as _

from django_pgbroker.admin.display import NOTHING
from django_pgbroker.admin.section import Section, Table
from django_pgbroker.admin.workflows.edge_words import (
    deadline_of,
    describe_parent,
    job_kind,
    job_name,
    job_state,
    policy_words,
    standing_badge,
)
from django_pgbroker.admin.workflows.signal_links import send_button
from django_pgbroker.domain.workflows.edges import Edge, Standing
from django_pgbroker.operations.workflows.dependency_overview import SHOWN_EDGES, JobDependencies, read_dependencies


def dependency_sections(site: AdminSite, request: HttpRequest, job: Any) -> list[Section]:
    """Both directions, as far as there are any.

    Args:
        site: for the links.
        request: of the user, who may be offered to send a signal.
        job: live or archived, with ``read_at``.
    """
    found = read_dependencies(job.pk)
    sections = []
    if found.waits_for:
        sections.append(_waits_for(site, request, found, job))
    if found.waited_for_by:
        sections.append(_waited_for_by(site, found))
    return sections


def _waits_for(site: AdminSite, request: HttpRequest, found: JobDependencies, job: Any) -> Section:
    rows: list[tuple[Any, ...]] = [
        (
            *_describe_parent(site, request, edge, found, job.tenant.name),
            standing_badge(edge.standing),
            policy_words(edge),
            deadline_of(edge, job.read_at),
            edge.reason or NOTHING,
        )
        for edge in found.waits_for
    ]
    head = (_("Depends on"), _("State"), _("Dependency status"), _("On failure"), _("Deadline"), _("Reason"))
    return Section(_("Dependencies"), table=Table(head, rows), remark=_remark(len(rows)))


def _describe_parent(
    site: AdminSite, request: HttpRequest, edge: Edge, found: JobDependencies, tenant: str
) -> tuple[Any, Any]:
    what, state = describe_parent(site, edge, found.labels, found.groups)
    if edge.signal is not None and edge.sent_at is None and edge.standing is Standing.WAITING:
        state = format_html("{}{}", state, send_button(site, request, edge.signal, tenant))
    return what, state


def _waited_for_by(site: AdminSite, found: JobDependencies) -> Section:
    rows: list[tuple[Any, ...]] = [
        (
            job_name(site, edge.job_id, found.labels),
            job_kind(edge.job_id, found.labels),
            job_state(edge.job_id, found.labels),
            standing_badge(edge.standing),
            policy_words(edge),
            edge.reason or NOTHING,
        )
        for edge in found.waited_for_by
    ]
    head = (_("Job"), _("Job type"), _("State"), _("Dependency status"), _("On failure"), _("Reason"))
    return Section(_("Dependent jobs"), table=Table(head, rows), remark=_remark(len(rows)))


def _remark(count: int) -> str:
    return _("Showing the first %(count)s.") % {"count": SHOWN_EDGES} if count == SHOWN_EDGES else ""
