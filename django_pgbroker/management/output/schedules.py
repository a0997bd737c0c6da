"""Format schedules and their occurrences as table rows, detail pages and JSON."""

import json
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.schedules.descriptions import POLICY_LABELS
from django_pgbroker.domain.schedules.recurrence import Occurrence
from django_pgbroker.domain.schedules.spec import upgrade_stored
from django_pgbroker.domain.schedules.status import ScheduleStatus
from django_pgbroker.management.output.audit import encode_entry
from django_pgbroker.management.output.rendering import describe_due_time, write_page
from django_pgbroker.management.output.text import format_time
from django_pgbroker.operations.schedules.history import RunOverview
from django_pgbroker.operations.schedules.overview import ScheduleDetail, ScheduleOverview
from django_pgbroker.operations.schedules.preview import SchedulePreview
from django_pgbroker.presenters.schedules import run_time_sections, schedule_sections
from django_pgbroker.runtime.schedule_secrets import redact_definition

SCHEDULE_COLUMNS = ("id", "schedule", "tenant", "runs", "when", "next", "status", "last", "owner")
UPCOMING_COLUMNS = ("next", "in", "id", "schedule", "tenant", "runs", "when", "status")


def schedule_row(overview: ScheduleOverview) -> tuple[str, ...]:
    """Return the cells for ``SCHEDULE_COLUMNS``."""
    row = overview.schedule
    return (
        str(overview.pk),
        row.name,
        row.tenant.name,
        overview.target,
        overview.description,
        format_time(overview.next_run_at),
        overview.status.value,
        overview.last.outcome if overview.last else "",
        row.owner or "",
    )


def upcoming_row(overview: ScheduleOverview) -> tuple[str, ...]:
    """Return the cells for ``UPCOMING_COLUMNS``."""
    row = overview.schedule
    return (
        format_time(row.next_run_at),
        describe_due_time(row.next_run_at, row.read_at),
        str(overview.pk),
        row.name,
        row.tenant.name,
        overview.target,
        overview.description,
        overview.status.value,
    )


def encode_schedule(overview: ScheduleOverview) -> dict[str, Any]:
    """Return the documented JSON object for a schedule."""
    row = overview.schedule
    return {
        "id": overview.pk,
        "name": row.name,
        "tenant": row.tenant.name,
        "job_type": row.job_type,
        "runs": overview.target,
        "words": overview.description,
        "time_zone": row.time_zone,
        "standing": overview.status.value,
        "next_run_at": overview.next_run_at,
        "last_run_at": row.last_run_at,
        "last_lateness_seconds": None if row.last_lateness is None else row.last_lateness.total_seconds(),
        "late_seconds": overview.lateness.total_seconds(),
        "last_outcome": overview.last.outcome if overview.last else None,
        "failures": row.failures,
        "failure": row.failure,
        "made": row.made_count,
        "missed": row.missed_count,
        "skipped": row.skipped_count,
        "conflicts": row.conflict_count,
        "failed": row.failed_count,
        "owner": row.owner,
        "removed_at": row.removed_at,
        "disabled_at": row.disabled_at,
        "disabled_by": row.disabled_by,
        "disabled_reason": row.disabled_reason,
        "created_at": row.created_at,
        "created_by": row.created_by,
        "definition": _show_definition(row.definition),
    }


def encode_run(overview: RunOverview) -> dict[str, Any]:
    """Return the documented JSON object for an occurrence."""
    run = overview.run
    return {
        "scheduled_for": run.scheduled_for,
        "state": overview.state.label,
        "cause": overview.cause.label,
        "outcome": overview.outcome,
        "job": run.job_id,
        "run_group": run.run_group_id,
        "made_at": run.created_at,
        "latency_seconds": overview.latency.total_seconds(),
        "missed": (run.details or {}).get("missed"),
    }


def encode_preview(preview: SchedulePreview) -> dict[str, Any]:
    """Return the documented JSON object for a preview of run times."""
    return {
        "words": preview.description,
        "policies": dict(preview.policies),
        "past": [_encode_run_time(each) for each in preview.past],
        "to_come": [_encode_run_time(each) for each in preview.upcoming],
    }


def _encode_run_time(occurrence: Occurrence) -> dict[str, Any]:
    return {"instant": occurrence.instant, "local": occurrence.local.isoformat(), "note": occurrence.note}


def encode_schedule_detail(detail: ScheduleDetail, history: Sequence[Any]) -> dict[str, Any]:
    """Return the documented JSON object for ``show``."""
    days = detail.heatmap.days if detail.heatmap else ()
    return {
        **encode_schedule(detail.overview),
        "preview": encode_preview(detail.preview) if detail.preview else None,
        "occurrences": [encode_run(each) for each in detail.runs],
        "failed_runs": len(detail.recent.failed),
        "days": [
            {"day": day.day, "made": day.made, "failed": day.failed, "missed": day.missed, "skipped": day.skipped}
            for day in days
        ],
        "audit": [encode_entry(entry) for entry in history],
    }


def write_schedule_detail(out: OutputWrapper, detail: ScheduleDetail, history: Sequence[Any]) -> None:
    row = detail.overview.schedule
    if detail.preview and detail.overview.is_inactive:
        detail = replace(detail, preview=replace(detail.preview, upcoming=[]))
    identity = [
        ("schedule", f"{row.name} (#{row.pk})"),
        ("definition", json.dumps(_show_definition(row.definition), ensure_ascii=False, sort_keys=True)),
    ]
    present = partial(schedule_sections, detail)
    write_page(out, present, identity=identity, now=row.read_at, history=history, next_steps=_next_steps(detail))


def write_preview(out: OutputWrapper, preview: SchedulePreview) -> None:
    out.write(preview.description)
    for policy, text in preview.policies:
        out.write(f"  {POLICY_LABELS[policy]}: {text}")
    write_page(out, partial(run_time_sections, preview))


def _next_steps(detail: ScheduleDetail) -> list[str]:
    command = f"manage.py pgbroker_schedules {{}} '#{detail.overview.pk}'"
    steps = [command.format("run-now") + " --reason 'needed today'"]
    status = detail.overview.status
    if status is ScheduleStatus.DISABLED:
        steps.append(command.format("enable"))
    elif status is not ScheduleStatus.REMOVED:
        steps.append(command.format("disable") + " --reason 'not needed for now'")
    if status is ScheduleStatus.LATE:
        steps.append("manage.py pgbroker_scheduler  # or start a worker without --no-maintenance")
    return steps


def _show_definition(stored: Any) -> Any:
    return redact_definition(upgrade_stored(stored))
