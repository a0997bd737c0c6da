"""Everything about one schedule, as text or as JSON. Printed by ``pgbroker_schedules show``."""

import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.durations import describe_seconds
from django_pgbroker.domain.plurals import counted
from django_pgbroker.domain.schedules.schedule_filter import ScheduleStanding
from django_pgbroker.domain.schedules.schedule_words import POLICY_LABELS
from django_pgbroker.management.audit_rows import AUDIT_HEAD, audit_row, encode_entry
from django_pgbroker.management.graph_drawing import can_draw
from django_pgbroker.management.listing import write_facts, write_moment, write_rows
from django_pgbroker.management.schedule_rows import (
    INSTANT_HEAD,
    RUN_HEAD,
    draw_strip,
    encode_preview,
    encode_run,
    encode_schedule,
    instant_rows,
    run_row,
    tell_wait,
)
from django_pgbroker.operations.schedules.schedule_history import HeatStrip
from django_pgbroker.operations.schedules.schedule_overview import ScheduleDetail
from django_pgbroker.operations.schedules.schedule_preview import SchedulePreview


def encode_schedule_detail(detail: ScheduleDetail, strip: HeatStrip | None, acts: Sequence[Any]) -> dict[str, Any]:
    """The schedule with all keys that the reference documents."""
    days = strip.days if strip else ()
    return {
        **encode_schedule(detail.overview),
        "preview": encode_preview(detail.preview) if detail.preview else None,
        "occurrences": [encode_run(each) for each in detail.runs],
        "days": [
            {"day": day.day, "made": day.made, "failed": day.failed, "missed": day.missed, "skipped": day.skipped}
            for day in days
        ],
        "audit": [encode_entry(entry) for entry in acts],
    }


def write_schedule_detail(
    out: OutputWrapper, detail: ScheduleDetail, strip: HeatStrip | None, acts: Sequence[Any]
) -> None:
    """Print the schedule: facts, policies, instants, occurrences, days, what was done, what to do next."""
    write_facts(out, _list_facts(detail))
    if detail.preview is not None:
        write_preview(out, replace(detail.preview, to_come=[]) if detail.overview.is_resting else detail.preview)
    if detail.runs:
        out.write("\nOccurrences (newest first):")
        write_rows(out, RUN_HEAD, [run_row(each) for each in detail.runs])
    if strip is not None and detail.runs:
        out.write("\nRecent weeks (Monday to Sunday):")
        out.write("\n".join(draw_strip(strip, is_plain=not can_draw(out))))
        if strip.is_cut:
            out.write("Earlier days are incomplete: there are too many occurrences to count.")
    if acts:
        out.write("\nAudit log (newest first):")
        write_rows(out, AUDIT_HEAD, [audit_row(entry) for entry in acts])
    out.write("\nNext steps:")
    out.write("\n".join(f"  {line}" for line in _next_steps(detail)))


def write_preview(out: OutputWrapper, preview: SchedulePreview) -> None:
    """Print the instants around now."""
    for title, instants in (("Previous times:", preview.past), ("Next times:", preview.to_come)):
        if instants:
            out.write(f"\n{title}")
            write_rows(out, INSTANT_HEAD, instant_rows(instants), is_whole=True)


def label_policies(preview: SchedulePreview) -> list[tuple[str, str]]:
    """Return the policies as (label, description) pairs."""
    return [(POLICY_LABELS[name], text) for name, text in preview.policies]


def _list_facts(detail: ScheduleDetail) -> list[tuple[str, str]]:
    overview, row = detail.overview, detail.overview.schedule
    now = row.read_at
    lateness = "" if row.last_lateness is None else describe_seconds(row.last_lateness.total_seconds())
    counts = [
        (row.made_count, "created"), (row.missed_count, "missed"), (row.skipped_count, "skipped"),
        (row.conflict_count, "already existed"), (row.failed_count, "could not be created"),
    ]  # fmt: skip
    facts = [
        ("schedule", f"{row.name} (#{row.pk})"),
        ("status", overview.standing.value),
        ("runs", overview.target),
        ("when", overview.words),
        *(label_policies(detail.preview) if detail.preview else []),
        (
            "next",
            f"none ({overview.standing.value})" if overview.is_resting else _tell_next(row.next_run_at, now),
        ),
        ("last run", f"{write_moment(row.last_run_at)}, {lateness} late" if row.last_run_at else ""),
        ("occurrences", ", ".join(f"{count:,} {word}" for count, word in counts if count)),
        ("failing", f"{counted(row.failures, 'consecutive failure')}: {row.failure}" if row.failures else ""),
        ("disabled", _tell_disabled(row)),
        ("declared by", f"{row.owner} (read-only here)" if row.owner else ""),
        ("removed from code", write_moment(row.removed_at)),
        ("tenant", row.tenant.name),
        ("created", f"{write_moment(row.created_at)} by {row.created_by or 'unknown'}"),
        ("definition", json.dumps(row.definition, ensure_ascii=False, sort_keys=True)),
    ]
    return [(name, text) for name, text in facts if text]


def _tell_next(next_run_at: Any, now: Any) -> str:
    if next_run_at is None:
        return "never"
    return f"{write_moment(next_run_at)}, {tell_wait(next_run_at, now)}"


def _tell_disabled(row: Any) -> str:
    if row.is_enabled:
        return ""
    why = f": {row.disabled_reason}" if row.disabled_reason else ""
    return f"{write_moment(row.disabled_at)} by {row.disabled_by}{why}"


def _next_steps(detail: ScheduleDetail) -> list[str]:
    command = f"manage.py pgbroker_schedules {{}} '#{detail.overview.pk}'"
    steps = [command.format("run-now") + " --reason 'needed today'"]
    standing = detail.overview.standing
    if standing is ScheduleStanding.DISABLED:
        steps.append(command.format("enable"))
    elif standing is not ScheduleStanding.REMOVED:
        steps.append(command.format("disable") + " --reason 'not needed for now'")
    if standing is ScheduleStanding.LATE:
        steps.append("manage.py pgbroker_scheduler  # or start a worker without --no-maintenance")
    return steps
