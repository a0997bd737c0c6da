"""Format error groups as table rows, detail pages and JSON."""

from collections.abc import Sequence
from functools import partial
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.formatting import short_class_name
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.management.output.audit import encode_entry
from django_pgbroker.management.output.rendering import write_page
from django_pgbroker.management.output.text import format_time
from django_pgbroker.operations.failures.error_groups import ErrorDetail
from django_pgbroker.presenters.error_groups import error_group_sections

ERROR_COLUMNS = (
    "fingerprint",
    "class",
    "message",
    "seen",
    "dead",
    "tenants",
    "types",
    "first seen",
    "last seen",
    "flags",
)

#: The columns to drop on a narrow terminal, in this order.
OPTIONAL_COLUMNS = ("tenants", "types", "first seen", "last seen")


def error_row(group: Any) -> tuple[str, ...]:
    """Return the cells for ``ERROR_COLUMNS``."""
    return (
        write_fingerprint(group.fingerprint),
        short_class_name(group.error_class),
        " ".join((group.message or "").split()),
        str(group.seen_count),
        str(group.dead_count),
        str(group.tenant_count),
        str(group.job_type_count),
        format_time(group.first_seen_at),
        format_time(group.last_seen_at),
        ", ".join(flags_of(group)),
    )


def flags_of(group: Any) -> list[str]:
    """Return the flags that operators have set on an error group."""
    flags = {"muted": group.muted_at, "quarantined": group.quarantined_at, "noted": group.note}
    return [flag for flag, value in flags.items() if value]


def encode_error(group: Any) -> dict[str, Any]:
    """Return the documented JSON object for an error group."""
    return {
        "fingerprint": write_fingerprint(group.fingerprint),
        "error_class": group.error_class,
        "error": group.message,
        "seen": group.seen_count,
        "dead": group.dead_count,
        "tenants": group.tenant_count,
        "types": group.job_type_count,
        "first_seen_at": group.first_seen_at,
        "last_seen_at": group.last_seen_at,
        "last_job": group.last_job_id,
        "muted_at": group.muted_at,
        "muted_by": group.muted_by,
        "mute_reason": group.mute_reason,
        "quarantined_at": group.quarantined_at,
        "quarantined_by": group.quarantined_by,
        "quarantine_reason": group.quarantine_reason,
        "note": group.note,
        "noted_at": group.noted_at,
        "noted_by": group.noted_by,
    }


def encode_error_detail(detail: ErrorDetail, history: Sequence[Any]) -> dict[str, Any]:
    """Return the documented JSON object for ``show``."""
    return {
        **encode_error(detail.group),
        "traceback": detail.group.traceback,
        "unfinished": detail.unfinished,
        "is_unfinished_exact": detail.is_unfinished_exact,
        "members": [
            {
                "tenant": member.tenant.name,
                "queue": member.queue.name,
                "type": member.job_type.name,
                "seen": member.seen_count,
                "dead": member.dead_count,
                "unfinished": member.unfinished_count,
                "last_seen_at": member.last_seen_at,
            }
            for member in detail.members
        ],
        "dead_letters": [
            {
                "id": job.pk,
                "type": job.job_type.name,
                "queue": job.queue.name,
                "tenant": job.tenant.name,
                "attempt": job.attempt,
                "finished_at": job.finished_at,
                "error": job.error_message,
            }
            for job in detail.dead_letters
        ],
        "audit": [encode_entry(entry) for entry in history],
    }


def write_error_detail(out: OutputWrapper, detail: ErrorDetail, history: Sequence[Any]) -> None:
    write_page(out, partial(error_group_sections, detail), history=history, next_steps=_next_steps(detail.group))


def _next_steps(group: Any) -> list[str]:
    fingerprint = write_fingerprint(group.fingerprint)
    command = f"manage.py pgbroker_errors {{}} {fingerprint}"
    steps = [f"manage.py pgbroker_jobs show {group.last_job_id}"]
    if group.muted_at is None:
        steps.append(command.format("mute") + " --reason 'fix in progress'")
    else:
        steps.append(command.format("unmute"))
    if group.dead_count:
        steps.append(command.format("redrive") + " --dry-run")
        steps.append(command.format("redrive") + " --per-second 50 --reason 'fixed' --yes")
        steps.append(command.format("discard") + " --reason 'no longer needed' --yes")
    return steps
