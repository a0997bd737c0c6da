"""Check the partitions of the history tables, and retention."""

from collections.abc import Iterable
from datetime import datetime, timedelta

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.retention import RetentionPolicy
from django_pgbroker.models import AuditEntry, JobType, Queue, Tenant
from django_pgbroker.operations.doctor.finding import CheckContext, Finding, Level
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.operations.sizes import describe_bytes
from django_pgbroker.store.doctor import inspect_server
from django_pgbroker.store.partitions import Partition, explain_missing_rights, list_partitions
from django_pgbroker.store.personal_data.holds import find_holds
from django_pgbroker.store.retention import (
    DEFAULT_ROWS_BOUND,
    count_default_rows,
    find_detached_partitions,
    find_old_partitions,
)
from django_pgbroker.store.tenant_retention import split_by_hold

_PARENTS = ("archived_job_finished", "execution")

#: Each lookup by ID searches all partitions and locks four relations in each.
_MANY_PARTITIONS = 60

#: Retention runs every ten minutes, so a delay of days means that something is blocking it.
_OVERDUE_DAYS = 2


def check_partitions(context: CheckContext) -> Finding:
    """Check that partitions exist for the coming days, that workers can add more, and that there are not too many."""
    now = inspect_server(context.gateway).read_at
    partitions = list_partitions(context.gateway)
    ahead = {parent: _days_ahead(partitions, parent, now) for parent in _PARENTS}
    counts = {parent: sum(each.parent == parent for each in partitions) for parent in _PARENTS}
    figures = {"days_ahead": ahead, "partitions": counts}
    min_days, max_count = min(ahead.values()), max(counts.values())
    summary = f"Partitions exist for the next {min_days:.1f} days; up to {max_count} per table."
    level = Level.ALARM if min_days < 1 else Level.WARNING
    if missing := explain_missing_rights(context.gateway):
        problem, remedy = missing
        return Finding(level, f"{summary} {problem}", remedy, figures)
    if min_days < get_settings().partition_days_ahead - 1:
        return Finding(
            level,
            summary,
            "Partitions are not being created. Run `manage.py pgbroker_reaper --once` and check for errors. Its "
            "login must have the worker role of pgbroker_dbroles, or own the tables. See also the `maintenance` check.",
            figures,
        )
    if max_count > _MANY_PARTITIONS:
        return Finding(
            Level.WARNING,
            f"{summary} Every lookup by ID has to search all of them.",
            "Lower RETENTION_DAYS and any longer retention rule, or use a longer PARTITION_PERIOD. Aim for about 40 "
            "partitions per table.",
            figures,
        )
    return Finding(Level.OK, summary, figures=figures)


def check_default_partitions(context: CheckContext) -> Finding:
    """Check for rows that were inserted when no matching partition existed."""
    found = count_default_rows(context.gateway, get_settings().retention_days)
    total = sum(each.rows for each in found)
    figures = {each.parent: each.rows for each in found}
    if not total:
        return Finding(Level.OK, "The default partitions are empty.", figures=figures)
    bounded = "At least " if any(each.rows >= DEFAULT_ROWS_BOUND for each in found) else ""
    return Finding(
        Level.ALARM,
        f"{bounded}{counted(total, 'row is', 'rows are')} in a default partition because no matching partition "
        "existed.",
        "See the `partitions` check. The rows are moved when the next partition is created (`manage.py "
        "pgbroker_reaper --once`). Rows with distant dates come from an incorrect server clock; delete them manually.",
        figures,
    )


def check_retention(context: CheckContext) -> Finding:
    """Check that old history is being deleted, and that the names in retention rules exist."""
    policy = get_settings().retention_policy
    days = policy.partition_days
    old = find_old_partitions(context.gateway, days + _OVERDUE_DAYS) if days else []
    overdue, held = split_by_hold(context.gateway, old)
    detached = find_detached_partitions(context.gateway)
    figures = {"retention_days": policy.days, "overdue": [each.name for each in overdue], "detached": list(detached)}
    if overdue:
        return Finding(
            Level.WARNING,
            f"{counted(len(overdue), 'partition')} ({describe_bytes(sum(each.bytes for each in overdue))}) should "
            f"have been {'detached' if policy.detach else 'dropped'}. The oldest is {overdue[0].name}.",
            "Run `manage.py pgbroker_retention` to see the cause, such as a long query, a dependent view, a missing "
            "privilege or a failing before_drop hook. See also the `maintenance` check.",
            figures,
        )
    if policy != RetentionPolicy() and (holds := find_holds(context.gateway)):
        shared = f" With {policy.archive_option!r}, they keep all tenants' rows." if policy.archive_option else ""
        return Finding(
            Level.WARNING,
            f"Retention is paused for {counted(len(holds), 'tenant')} under a legal hold, which keeps "
            f"{counted(len(held), 'overdue partition')}.{shared if held else ''}",
            "The history of these tenants grows until their holds are released. See `manage.py pgbroker_holds list`.",
            figures,
        )
    if policy.audit_days and _has_older_audit_entry(context, policy.audit_days + _OVERDUE_DAYS):
        return Finding(
            Level.WARNING,
            f"The audit log has entries older than {counted(policy.audit_days, 'day')}.",
            "Run `manage.py pgbroker_retention` with the workers' login to see the cause.",
            figures,
        )
    if unknown := _list_unknown_names(context, policy):
        return Finding(
            Level.WARNING,
            f"Retention rules refer to names that no job has used: {', '.join(unknown)}.",
            "Check the spelling in PGBROKER['RETENTION']. Jobs that match no rule are kept for RETENTION_DAYS.",
            figures,
        )
    summary = "RETENTION_DAYS is None, so partitions are kept forever."
    if days:
        summary = f"No partitions are overdue. They are kept for {counted(days, 'day')}."
    if detached:
        tables = counted(len(detached), "detached partition uses", "detached partitions use")
        summary += f" {tables} {describe_bytes(sum(detached.values()))}."
    return Finding(Level.OK, summary, figures=figures)


def _has_older_audit_entry(context: CheckContext, days: int) -> bool:
    first = AuditEntry.objects.using(context.database).order_by("id").values_list("occurred_at", flat=True).first()
    return first is not None and first < read_clock(context.database) - timedelta(days=days)


def _list_unknown_names(context: CheckContext, policy: RetentionPolicy) -> list[str]:
    return [
        f"{key} {name!r}"
        for key, model in (("queue", Queue), ("job_type", JobType), ("tenant", Tenant))
        for name in policy.list_names(key)
        if not model.objects.using(context.database).filter(name=name).exists()
    ]


def _days_ahead(partitions: Iterable[Partition], parent: str, now: datetime) -> float:
    """Return the number of days from now that the partitions cover without a gap."""
    covered_until = now
    for each in sorted(
        (each for each in partitions if each.parent == parent and not each.is_default),
        key=lambda each: each.lower.timestamp() if each.lower else float("-inf"),
    ):
        if (each.lower is None or each.lower <= covered_until) and (each.upper is None or each.upper > covered_until):
            covered_until = each.upper or datetime.max.replace(tzinfo=now.tzinfo)
    return (covered_until - now).total_seconds() / 86_400
