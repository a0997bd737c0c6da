"""Everything about one group of errors, as text or as JSON. Printed by ``pgbroker_errors show``."""

from collections.abc import Sequence
from datetime import datetime
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.failures.fingerprint import write_fingerprint
from django_pgbroker.management.audit_rows import AUDIT_HEAD, audit_row, encode_entry
from django_pgbroker.management.error_rows import encode_error
from django_pgbroker.management.listing import write_facts, write_moment, write_rows
from django_pgbroker.operations.failures.error_groups import ErrorDetail

_MEMBER_HEAD = ("tenant", "queue", "type", "seen", "dead", "last seen")
_DEAD_HEAD = ("job", "type", "queue", "tenant", "attempt", "finished", "error")


def encode_error_detail(detail: ErrorDetail, acts: Sequence[Any]) -> dict[str, Any]:
    """The group with all keys that the reference documents."""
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
        "audit": [encode_entry(entry) for entry in acts],
    }


def write_error_detail(out: OutputWrapper, detail: ErrorDetail, acts: Sequence[Any]) -> None:
    """Print the group: facts, a traceback, whose jobs, the newest dead letters, what was done, what to do next."""
    group = detail.group
    write_facts(out, _list_facts(group))
    if group.traceback:
        out.write("")
        write_facts(out, [(f"Traceback from {write_moment(group.sampled_at)}:", group.traceback.rstrip())])
    if detail.members:
        out.write("\nAffected jobs (most frequent first):")
        write_rows(out, _MEMBER_HEAD, [_member_row(member) for member in detail.members])
    if detail.dead_letters:
        out.write("\nDead letters (newest first):")
        write_rows(out, _DEAD_HEAD, [_dead_row(job) for job in detail.dead_letters])
    if acts:
        out.write("\nAudit log (newest first):")
        write_rows(out, AUDIT_HEAD, [audit_row(entry) for entry in acts])
    out.write("\nNext steps:")
    out.write("\n".join(f"  {line}" for line in _next_steps(group)))


def _list_facts(group: Any) -> list[tuple[str, str]]:
    facts = [
        ("fingerprint", write_fingerprint(group.fingerprint)),
        ("class", group.error_class),
        ("message", group.message or ""),
        ("seen", f"{group.seen_count:,}"),
        ("dead letters", f"{group.dead_count:,}"),
        ("first seen", write_moment(group.first_seen_at)),
        ("last seen", write_moment(group.last_seen_at)),
        ("latest job", str(group.last_job_id)),
        ("muted", _describe(group.muted_at, group.muted_by, group.mute_reason)),
        ("quarantined", _describe(group.quarantined_at, group.quarantined_by, group.quarantine_reason)),
        ("note", group.note or ""),
        ("note added", _describe(group.noted_at, group.noted_by, None) if group.note else ""),
    ]
    return [(name, text) for name, text in facts if text]


def _describe(when: datetime | None, actor: str | None, reason: str | None) -> str:
    if when is None:
        return ""
    return f"{write_moment(when)} by {actor or 'unknown'}" + (f": {reason}" if reason else "")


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


def _member_row(member: Any) -> tuple[str, ...]:
    return (
        member.tenant.name,
        member.queue.name,
        member.job_type.name,
        str(member.seen_count),
        str(member.dead_count),
        write_moment(member.last_seen_at),
    )


def _dead_row(job: Any) -> tuple[str, ...]:
    return (
        str(job.pk),
        job.job_type.name,
        job.queue.name,
        job.tenant.name,
        f"{job.attempt}/{job.max_attempts}",
        write_moment(job.finished_at),
        job.error_message or "",
    )
