"""The page of a limit, and the reason why a job is waiting for a limit or a sequence."""

import math
from collections.abc import Sequence
from typing import Any

from django.utils.text import capfirst
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.domain.limits.rules import LimitKind, LimitScope
from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.limits.actions import queue_or_tenant
from django_pgbroker.operations.limits.overview import (
    Count,
    KeyUsage,
    LimitOverview,
    LimitWait,
    is_parked_on_key,
    read_job_types,
)
from django_pgbroker.presenters.text import describe_value, format_count, kind_label
from django_pgbroker.presenters.values import (
    Badge,
    Field,
    Joined,
    Link,
    Section,
    Styled,
    Table,
    job_link,
    joined,
    named_link,
    optional,
)


def describe_count(count: Count) -> str:
    return format_count(count.number) + ("" if count.is_exact else "+")


def describe_usage(limit: Any, usage: KeyUsage) -> str:
    """Return ``2 of 5 running``, ``3 of 10 tokens left`` or the rest of a pause."""
    if usage.paused_seconds is not None:
        return _("paused for another %(duration)s") % {"duration": describe_seconds(usage.paused_seconds)}
    if usage.tokens is None:
        counts = {"count": format_count(usage.running or 0), "total": format_count(limit.maximum)}
        return _("%(count)s of %(total)s running") % counts
    counts = {"count": format_count(math.floor(usage.tokens)), "total": format_count(limit.burst)}
    return ngettext("%(count)s of %(total)s token left", "%(count)s of %(total)s tokens left", limit.burst) % counts


def describe_busiest(overview: LimitOverview) -> str:
    """Return the usage of the busiest key, without the key, which may contain arguments."""
    if overview.kind is LimitKind.WEIGHT:
        return ""
    idle = KeyUsage("", None, 0, overview.limit.burst, Count(0))
    return describe_usage(overview.limit, overview.keys[0] if overview.keys else idle)


def limit_sections(overview: LimitOverview) -> list[Section]:
    limit = overview.limit
    fields = [
        (_("Kind"), kind_label(limit.kind)),
        (_("In effect"), describe_value(limit.value)),
        (_("Declared"), describe_value(limit.declared_value) or _("not declared")),
        *optional((_("Set by"), limit.overridden_by), (_("Set at"), limit.overridden_at)),
        _applies_to(limit),
    ]
    remark, tone = "", "" if limit.maximum else "amber"
    if limit.maximum == 0:
        remark = _("No jobs start until you raise or reset this limit.")
    elif any(each.paused_seconds for each in overview.keys):
        remark, tone = _("A server's Retry-After has paused jobs. To end the pause, set or reset this limit."), "amber"
    elif overview.kind is LimitKind.WEIGHT:
        remark = _("Fair queues serve tenants in proportion to their weights.")
    return [Section(_("Limit"), fields, remark=remark, tone=tone), *_usage(overview)]


def queue_limits_section(overviews: Sequence[LimitOverview]) -> Section:
    """Return the limits of a queue, for its page."""
    fields = [
        (
            capfirst(kind_label(each.kind)),
            Joined(" · ", [Link("limit", each.limit.pk, describe_value(each.limit.value)), describe_busiest(each)]),
        )
        for each in overviews
    ]
    return Section(
        _("Limits"), fields, remark="" if fields else _("This queue has no limits of its own."), permission="view_limit"
    )


def wait_sections(job: Any, waits: Sequence[LimitWait]) -> list[Section]:
    """Return one section for each limit or sequence that a job is waiting for."""
    if is_parked_on_key(job) and not waits:
        fields = [
            (_("Reason"), _("The limit that parked this job no longer applies to it.")),
            (_("Next step"), _("If the job doesn't start soon, release it.")),
        ]
        return [Section(_("Waiting for a limit"), fields, tone="amber")]
    return [_limit_wait(wait) if wait.limit else _sequence_wait(wait) for wait in waits]


def _applies_to(limit: Any) -> Field:
    scope_names = queue_or_tenant(limit.name)
    if limit.scope == LimitScope.JOB_TYPES:
        return _("Job types"), joined(", ", [named_link("jobtype", each) for each in read_job_types(limit)])
    if limit.scope == LimitScope.QUEUE:
        return _("Queue"), Link("queue", limit.target_id, scope_names["queue"])
    if not limit.target_id:
        return _("Tenant"), _("each tenant that has no such limit of its own")
    return _("Tenant"), Link("tenant", limit.target_id, scope_names["tenant"])


def _usage(overview: LimitOverview) -> list[Section]:
    limit, keys = overview.limit, overview.keys
    if overview.kind is LimitKind.WEIGHT:
        return []
    if overview.scope is LimitScope.QUEUE:
        remark = _("Jobs that are waiting for a queue's limit stay pending.")
        return [Section(_("Usage"), [(_("Usage"), describe_busiest(overview))], remark=remark)]
    parked = (_("Parked jobs"), describe_count(overview.parked))
    if not any(each.key or (each.tenant and not limit.target_id) for each in keys):
        return [Section(_("Usage"), [(_("Usage"), describe_busiest(overview)), parked])]
    totals = [(_("Keys"), describe_count(overview.key_count)), (_("Busiest key"), describe_busiest(overview)), parked]
    rows = [(_key(each), each.tenant, describe_usage(limit, each), describe_count(each.parked)) for each in keys]
    table = Table((_("Key"), _("Tenant"), _("Usage"), _("Parked jobs")), rows, "key,tenant,usage,parked")
    remark = _("Showing the %(count)s busiest.") % {"count": len(keys)} if overview.key_count.number > len(keys) else ""
    # Keys are argument values, so they need the same permission as the page of a job.
    return [Section(_("Usage"), totals), Section(_("Usage per key"), table=table, remark=remark, permission="view_job")]


def _key(usage: KeyUsage) -> Styled | None:
    return Styled("excerpt", usage.key) if usage.key else None


def _limit_wait(wait: LimitWait) -> Section:
    limit, usage = wait.limit, wait.usage
    if not wait.is_full:
        reason = _("The limit has room again.")
        step = _("Parked jobs start in order. If none start, check that the queue has workers and is not paused.")
    elif usage.paused_seconds is not None:
        reason = _("A server has sent a Retry-After, so the limit is paused for another %(duration)s.") % {
            "duration": describe_seconds(usage.paused_seconds)
        }
        step = _("Wait, or set or reset the limit to end the pause.")
    elif wait.next_token_seconds is not None:
        reason = _("The rate limit is used up. It allows the next start in %(duration)s.") % {
            "duration": describe_seconds(wait.next_token_seconds)
        }
        step = _("Wait for this job's turn, or raise the limit.")
    elif limit.maximum == 0:
        reason, step = _("The concurrency limit is 0, so no jobs start."), _("Raise or reset the limit.")
    else:
        reason = _("The concurrency limit is reached.")
        step = _("Wait for running jobs to finish, or raise the limit.")
    fields = optional(
        (_("Reason"), reason),
        (_("Limit"), Link("limit", limit.pk, limit.name)),
        (_("Rate"), describe_value(limit.value) if limit.kind == LimitKind.RATE else None),
        (_("Key"), _key(usage)),
        (_("Usage"), describe_usage(limit, usage)),
        (_("Parked jobs ahead"), describe_count(usage.parked) if usage.parked.number else None),
        (_("Next step"), step),
    )
    return Section(_("Waiting for a limit"), fields, tone="amber")


def _sequence_wait(wait: LimitWait) -> Section:
    if (job := wait.earlier_job) is None:
        reason, earlier = _("This job is now the first in its sequence."), None
        step = _("If the job doesn't start soon, check that the queue has workers and is not paused.")
    else:
        reason = _("Jobs with the same sequence key run one at a time, in order.")
        earlier = Joined(" ", [job_link(job.pk), Badge(JobState(job.state).label)])
        step = _("Wait for the earlier job to finish, or cancel it.")
    fields = optional(
        (_("Reason"), reason),
        (_("Sequence key"), _key(wait.usage)),
        (_("Earlier job"), earlier),
        (_("Next step"), step),
    )
    return Section(_("Waiting for its sequence"), fields, tone="amber")
