"""The output of ``pgbroker_schedules show``."""

import json
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.schedules.schedule_filter import ScheduleStanding
from django_pgbroker.domain.schedules.schedule_words import POLICY_LABELS
from django_pgbroker.management.audit_rows import encode_entry
from django_pgbroker.management.rendering import write_page
from django_pgbroker.management.schedule_rows import encode_preview, encode_run, encode_schedule
from django_pgbroker.operations.schedules.schedule_overview import ScheduleDetail
from django_pgbroker.operations.schedules.schedule_preview import SchedulePreview
from django_pgbroker.presenters.schedules import run_time_sections, schedule_sections
from django_pgbroker.runtime.schedule_secrets import redact_definition


def encode_schedule_detail(detail: ScheduleDetail, history: Sequence[Any]) -> dict[str, Any]:
    """Return the documented JSON object for ``show``."""
    days = detail.heatmap.days if detail.heatmap else ()
    return {
        **encode_schedule(detail.overview),
        "preview": encode_preview(detail.preview) if detail.preview else None,
        "occurrences": [encode_run(each) for each in detail.runs],
        "days": [
            {"day": day.day, "made": day.made, "failed": day.failed, "missed": day.missed, "skipped": day.skipped}
            for day in days
        ],
        "audit": [encode_entry(entry) for entry in history],
    }


def write_schedule_detail(out: OutputWrapper, detail: ScheduleDetail, history: Sequence[Any]) -> None:
    row = detail.overview.schedule
    if detail.preview and detail.overview.is_inactive:
        detail = replace(detail, preview=replace(detail.preview, to_come=[]))
    identity = [
        ("schedule", f"{row.name} (#{row.pk})"),
        ("definition", json.dumps(redact_definition(row.definition), ensure_ascii=False, sort_keys=True)),
    ]
    present = partial(schedule_sections, detail)
    write_page(out, present, identity=identity, now=row.read_at, history=history, next_steps=_next_steps(detail))


def write_preview(out: OutputWrapper, preview: SchedulePreview) -> None:
    out.write(preview.words)
    for policy, text in preview.policies:
        out.write(f"  {POLICY_LABELS[policy]}: {text}")
    write_page(out, partial(run_time_sections, preview))


def _next_steps(detail: ScheduleDetail) -> list[str]:
    command = f"manage.py pgbroker_schedules {{}} '#{detail.overview.pk}'"
    steps = [command.format("run-now") + " --reason 'needed today'"]
    status = detail.overview.standing
    if status is ScheduleStanding.DISABLED:
        steps.append(command.format("enable"))
    elif status is not ScheduleStanding.REMOVED:
        steps.append(command.format("disable") + " --reason 'not needed for now'")
    if status is ScheduleStanding.LATE:
        steps.append("manage.py pgbroker_scheduler  # or start a worker without --no-maintenance")
    return steps
