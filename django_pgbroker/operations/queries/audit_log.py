"""Search the audit log."""

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from django.db.models import F, Q, QuerySet

from django_pgbroker.conf import current_database
from django_pgbroker.domain.validation import read_fingerprint, read_text, write_fingerprint
from django_pgbroker.models import AuditEntry
from django_pgbroker.models.sizes import without_values
from django_pgbroker.operations.page_values import load_page
from django_pgbroker.operations.pages import Page, read_page
from django_pgbroker.registry import registry
from django_pgbroker.runtime.hidden_arguments import hide_arguments
from django_pgbroker.runtime.schedule_secrets import redact_definition


@dataclass(frozen=True, slots=True)
class AuditQuery:
    """A filter for audit entries. An entry must match every attribute that is set.

    Attributes:
        actor, action, source: Exact values, such as ``ada``, ``job.cancel`` and ``command``.
        since, until: Aware datetimes. ``since`` is inclusive and ``until`` is exclusive.
        queue: Matches actions on the queue or on its jobs.
        error: A fingerprint. Matches actions on the error group or on its dead letters.
        run_group: An ID. Matches actions on the group or on all of its members.
        job_id, worker_id, schedule: The ID of the action's target.
        job_type, breaker, limit, signal: The name of the action's target.
        tenant_id: The target's tenant. Signals of several tenants can have the same name.
    """

    actor: str | None = None
    action: str | None = None
    source: str | None = None
    since: datetime | None = None
    until: datetime | None = None
    job_id: int | None = None
    queue: str | None = None
    worker_id: int | None = None
    error: str | int | None = None
    job_type: str | None = None
    breaker: str | None = None
    run_group: int | None = None
    signal: str | None = None
    schedule: int | None = None
    limit: str | None = None
    tenant_id: int | None = None

    def __post_init__(self) -> None:
        """Raise ``InvalidOption`` for a value that no entry can have."""
        for name in ("actor", "action", "source", "queue"):
            read_text(name, getattr(self, name))
        if self.error is not None:
            object.__setattr__(self, "error", write_fingerprint(read_fingerprint(self.error)))

    @property
    def targets(self) -> list[Q]:
        """The conditions on the JSON in ``target``."""
        conditions: list[Q] = []
        if self.job_id is not None:
            conditions.append(Q(target__contains={"jobs": [self.job_id]}))
        if self.queue is not None:
            conditions.append(Q(target__contains={"queue": self.queue}) | Q(target__contains={"queues": [self.queue]}))
        if self.worker_id is not None:
            conditions.append(Q(target__contains={"worker": self.worker_id}))
        if self.error is not None:
            by_filter = {"filter": {"fingerprint": self.error}}
            conditions.append(Q(target__contains={"error": self.error}) | Q(target__contains=by_filter))
        if self.job_type is not None:
            conditions.append(Q(target__contains={"job_type": self.job_type}))
        if self.breaker is not None:
            conditions.append(Q(target__contains={"breaker": self.breaker}))
        if self.run_group is not None:
            conditions.append(Q(target__contains={"run_group": self.run_group}))
        if self.signal is not None:
            conditions.append(Q(target__contains={"signal": self.signal}))
        if self.schedule is not None:
            conditions.append(Q(target__contains={"schedule": self.schedule}))
        if self.limit is not None:
            conditions.append(Q(target__contains={"limit": self.limit}))
        return conditions

    @property
    def columns(self) -> dict[str, Any]:
        """The conditions on the other columns."""
        lookups = {
            "actor": self.actor,
            "action": self.action,
            "source": self.source,
            "tenant_id": self.tenant_id,
            "occurred_at__gte": self.since,
            "occurred_at__lt": self.until,
        }
        return {name: value for name, value in lookups.items() if value is not None}


EVERYTHING = AuditQuery()

_CHANGES = ("before", "after")


def read_audit(
    query: AuditQuery = EVERYTHING,
    *,
    before: int | None = None,
    limit: int = 100,
    using: str | None = None,
    with_changes: bool = False,
) -> Page:
    """Return one page of ``AuditEntry`` rows, newest first. Pass the previous page's ``next_before`` as ``before``.

    Actor, action, source and time have no index. A page filtered by them scans at most 100,000 entries, so it can be
    short even if more entries match. ``before`` and ``after`` are deferred. ``with_changes`` reads them, and ends
    the page after one batch of bytes.
    """
    all_entries = AuditEntry.objects.using(using or current_database())
    entries = all_entries.select_related("tenant").filter(**query.columns)
    entries = without_values(entries, *_CHANGES) if with_changes else entries.defer(*_CHANGES)
    if query.targets:
        page = _read_by_target(entries, query, before, limit)
    else:
        page = read_page(all_entries, entries, before=before, limit=limit, is_indexed=not query.columns)
    return load_page(all_entries, page, *_CHANGES) if with_changes else page


def _read_by_target(entries: QuerySet[Any, Any], query: AuditQuery, before: int | None, limit: int) -> Page:
    """Use the index on ``target``. Ordering by ``id + 0`` keeps the planner from scanning the primary key instead."""
    for target in query.targets:
        entries = entries.filter(target)
    if before is not None:
        entries = entries.filter(pk__lt=before)
    rows = list(entries.order_by((F("id") + 0).desc())[: limit + 1])
    return Page(tuple(rows[:limit]), rows[limit - 1].pk if len(rows) > limit else None)


def read_changes(entry: AuditEntry) -> tuple[Any, Any]:
    """Return ``before`` and ``after`` for display. An entry can be older than a job type's ``sensitive`` option."""
    return _redact_change(entry.before), _redact_change(entry.after)


def _redact_change(change: Any) -> Any:
    if isinstance(change, dict) and "definition" in change:
        return {**change, "definition": redact_definition(change["definition"])}
    if isinstance(change, dict) and "arguments" in change:
        # The entry doesn't name the job type.
        names = {name for each in registry.all() for name in each.sensitive}
        return {**change, "arguments": hide_arguments(change["arguments"], names)}
    return change
