"""The page of an error group."""

from collections.abc import Mapping
from typing import Any

from django.utils.translation import gettext as _

from django_pgbroker.domain.formatting import full_class_name
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.operations.failures.error_groups import SHOWN_MEMBERS, ErrorDetail
from django_pgbroker.operations.queries.queue_status import Depth
from django_pgbroker.presenters.text import describe_attempts
from django_pgbroker.presenters.values import (
    ListLink,
    Section,
    Styled,
    Table,
    error_excerpt,
    job_link,
    name,
    named_link,
    operator_decision,
    without_repeats,
)


def error_group_sections(detail: ErrorDetail, attempts: Mapping[int, str] | None = None) -> list[Section]:
    """Return the page. ``attempts`` can replace the text in that column, by the ID of a dead letter."""
    group = detail.group
    fingerprint = write_fingerprint(group.fingerprint)
    fields = [
        (_("Exception class"), name(full_class_name(group.error_class))),
        (_("Unfinished jobs"), _link_jobs(detail, "job", Depth(detail.unfinished, detail.is_unfinished_exact))),
        (_("Dead letters"), _link_jobs(detail, "deadletter", Depth(group.dead_count))),
        (_("Failed attempts"), group.seen_count),
        (_("First seen"), group.first_seen_at),
        (_("Last seen"), group.last_seen_at),
        (_("Latest job"), job_link(group.last_job_id)),
        (_("Fingerprint"), Styled("code", fingerprint)),
    ]
    note = [(_("Author"), group.noted_by), (_("Added"), group.noted_at)] if group.note else []
    sample = [(_("Recorded"), group.sampled_at)] if group.traceback else []
    return [
        Section(_("Error"), fields, text=group.message, is_prose=True),
        Section(_("Note"), note, text=group.note, is_prose=True),
        operator_decision(_("Muted"), group.muted_at, group.muted_by, group.mute_reason),
        operator_decision(_("Quarantined"), group.quarantined_at, group.quarantined_by, group.quarantine_reason),
        Section(_("Sample traceback"), sample, text=group.traceback),
        _members(detail),
        _dead_letters(detail, attempts or {}),
    ]


def _link_jobs(detail: ErrorDetail, model: str, count: Depth, member: Any = None) -> ListLink | int:
    if count == Depth(0):
        return 0
    filters = {"fingerprint": write_fingerprint(detail.group.fingerprint)}
    if member:
        filters |= {"tenant": member.tenant_id, "queue": member.queue_id, "job_type": member.job_type_id}
    return ListLink(model, filters, str(count), str(count).replace(",", ""))


def _members(detail: ErrorDetail) -> Section:
    rows = [
        (
            each.tenant.name,
            named_link("queue", each.queue),
            name(each.job_type.name),
            each.seen_count,
            _link_jobs(detail, "deadletter", Depth(each.dead_count), each),
            each.last_seen_at,
            _link_jobs(detail, "job", Depth(each.unfinished_count, detail.is_unfinished_exact), each),
        )
        for each in detail.members
    ]
    counts = (_("Failed attempts"), _("Dead letters"), _("Last seen"), _("Unfinished jobs"))
    table = Table(
        (_("Tenant"), _("Queue"), _("Job type"), *counts), rows, "tenant,queue,type,seen,dead,last_seen,unfinished"
    )
    remark = _("Showing the %(count)s most frequent.") % {"count": SHOWN_MEMBERS} if len(rows) == SHOWN_MEMBERS else ""
    return Section(_("By queue and job type"), table=table, remark=remark)


def _dead_letters(detail: ErrorDetail, attempts: Mapping[int, str]) -> Section:
    errors = without_repeats(
        (error_excerpt(None, job.error_message) for job in detail.dead_letters),
        error_excerpt(None, detail.group.message),
    )
    rows = [
        (
            job_link(job.pk, "deadletter", is_id_column=True),
            name(job.job_type.name),
            job.queue.name,
            job.tenant.name,
            attempts.get(job.pk) or describe_attempts(job),
            job.finished_at,
            error,
        )
        for job, error in zip(detail.dead_letters, errors, strict=True)
    ]
    headings = (_("Job"), _("Job type"), _("Queue"), _("Tenant"), _("Attempts"), _("Finished"), _("Error"))
    table = Table(headings, rows, "job,type,queue,tenant,attempt,finished,error")
    return Section(_("Latest dead letters"), table=table, permission="view_deadletter")
