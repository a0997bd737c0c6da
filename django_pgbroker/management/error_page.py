"""The output of ``pgbroker_errors show``."""

from collections.abc import Sequence
from functools import partial
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.options import write_fingerprint
from django_pgbroker.management.audit_rows import encode_entry
from django_pgbroker.management.error_rows import encode_error
from django_pgbroker.management.rendering import write_page
from django_pgbroker.operations.failures.error_groups import ErrorDetail
from django_pgbroker.presenters.error_groups import error_group_sections


def encode_error_detail(detail: ErrorDetail, history: Sequence[Any]) -> dict[str, Any]:
    """Return the documented JSON object for ``show``."""
    return {
        **encode_error(detail.group),
        "traceback": detail.group.traceback,
        "members": [
            {
                "tenant": member.tenant.name,
                "queue": member.queue.name,
                "type": member.job_type.name,
                "seen": member.seen_count,
                "dead": member.dead_count,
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
