"""Format schedules and their occurrences as table rows and JSON."""

from datetime import datetime
from typing import Any

from django_pgbroker.domain.durations import describe_age, describe_wait
from django_pgbroker.domain.schedules.recurrence import Occurrence
from django_pgbroker.management.listing import write_moment
from django_pgbroker.operations.schedules.schedule_history import HeatStrip, RunOverview
from django_pgbroker.operations.schedules.schedule_overview import ScheduleOverview
from django_pgbroker.operations.schedules.schedule_preview import SchedulePreview
from django_pgbroker.runtime.schedule_secrets import redact_definition

SCHEDULE_HEAD = ("id", "schedule", "tenant", "runs", "when", "next", "standing", "last", "owner")
UPCOMING_HEAD = ("next", "in", "id", "schedule", "tenant", "runs", "when", "standing")


def schedule_row(overview: ScheduleOverview) -> tuple[str, ...]:
    """Return the cells for ``SCHEDULE_COLUMNS``."""
    row = overview.schedule
    return (
        str(overview.pk),
        row.name,
        row.tenant.name,
        overview.target,
        overview.words,
        write_moment(overview.next_run_at),
        overview.standing.value,
        overview.last.outcome if overview.last else "",
        row.owner or "",
    )


def upcoming_row(overview: ScheduleOverview) -> tuple[str, ...]:
    """Return the cells for ``UPCOMING_COLUMNS``."""
    row = overview.schedule
    return (
        write_moment(row.next_run_at),
        tell_wait(row.next_run_at, row.read_at),
        str(overview.pk),
        row.name,
        row.tenant.name,
        overview.target,
        overview.words,
        overview.standing.value,
    )


def tell_wait(next_run_at: datetime, now: datetime) -> str:
    """Return a relative due time, such as ``in 4 min`` or ``due 3 s ago``."""
    seconds = (next_run_at - now).total_seconds()
    return describe_wait(seconds) if seconds > 0 else f"due {describe_age(-seconds)}"


def encode_schedule(overview: ScheduleOverview) -> dict[str, Any]:
    """Return the documented JSON object for a schedule."""
    row = overview.schedule
    return {
        "id": overview.pk,
        "name": row.name,
        "tenant": row.tenant.name,
        "job_type": row.job_type,
        "runs": overview.target,
        "words": overview.words,
        "time_zone": row.time_zone,
        "standing": overview.standing.value,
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
        "definition": redact_definition(row.definition),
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
        "words": preview.words,
        "policies": dict(preview.policies),
        "past": [_encode_instant(each) for each in preview.past],
        "to_come": [_encode_instant(each) for each in preview.to_come],
    }


def _encode_instant(occurrence: Occurrence) -> dict[str, Any]:
    return {"instant": occurrence.instant, "local": occurrence.local.isoformat(), "note": occurrence.note}


_GLYPHS = {"none": "·", "made": "▪", "skipped": "s", "missed": "m", "failed": "X"}
_PLAIN_GLYPHS = {**_GLYPHS, "none": ".", "made": "o"}


def draw_strip(heatmap: HeatStrip, *, is_plain: bool) -> list[str]:
    """Draw one line per week, starting on Monday, with a character for each day's worst outcome."""
    glyphs = _PLAIN_GLYPHS if is_plain else _GLYPHS
    lines: list[str] = []
    for number, day in enumerate(heatmap.days):
        if number == 0 or day.day.weekday() == 0:
            lines.append(f"{day.day:%Y-%m-%d}  {' ' * day.day.weekday()}")
        lines[-1] += glyphs[day.worst]
    legend = ", ".join(f"{glyph} {'created' if outcome == 'made' else outcome}" for outcome, glyph in glyphs.items())
    return [*lines, legend]
