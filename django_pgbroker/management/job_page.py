"""The output of ``pgbroker_jobs show``."""

from collections.abc import Sequence
from functools import partial
from shlex import quote
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.limits.rules import LimitKind
from django_pgbroker.domain.states import Outcome
from django_pgbroker.management.audit_rows import encode_entry
from django_pgbroker.management.dependency_rows import encode_dependencies, next_step
from django_pgbroker.management.job_rows import encode_job
from django_pgbroker.management.rendering import write_page
from django_pgbroker.models import Execution
from django_pgbroker.models.payload_fields import PayloadFields
from django_pgbroker.operations.job_detail import JobDetail
from django_pgbroker.operations.limits.overview import LimitWait
from django_pgbroker.presenters.jobs import job_sections


def encode_detail(detail: JobDetail, history: Sequence[Any]) -> dict[str, Any]:
    """Return the documented JSON object for ``show``."""
    job, payload_row, is_live = detail.job, detail.payload_row, detail.is_live
    return {
        **encode_job(job),
        "expires_at": job.expires_at if is_live else None,
        "deadline_at": job.deadline_at if is_live else None,
        "leased_at": job.leased_at if is_live else None,
        "lease_expires_at": job.lease_expires_at if is_live else None,
        "timeout_seconds": job.timeout_seconds,
        "deaths": job.deaths,
        "interruptions": job.interruptions,
        "unmet_dependencies": job.unmet if is_live else None,
        "parked_by": [{"name": name, "next_step": step} for name, step in _list_bars(detail)],
        "limited_by": [_encode_wait(wait) for wait in detail.limit_waits],
        "tags": list(detail.tags),
        "is_prefetched": detail.is_prefetched,
        "run_group_id": job.run_group_id,
        **{field.name: getattr(payload_row, field.name, None) for field in PayloadFields._meta.fields},
        "arguments": detail.arguments,
        "cancel_requested_by": job.cancel_requested_by if is_live else None,
        "cancel_reason": job.cancel_reason if is_live else None,
        "result": None if is_live else job.result,
        "progress": detail.progress,
        "retry": _encode_retry(detail),
        "steps": [{"name": step.name, "finished_at": step.finished_at, "result": step.result} for step in detail.steps],
        "executions": [_encode_execution(execution) for execution in detail.executions],
        **encode_dependencies(detail.dependencies),
        "audit": [encode_entry(entry) for entry in history],
    }


def write_detail(out: OutputWrapper, detail: JobDetail, history: Sequence[Any]) -> None:
    found = detail.dependencies
    steps = [*(step for _name, step in _list_bars(detail)), *(next_step(edge, found) for edge in found.waits_for)]
    steps += [_next_step(wait) for wait in detail.limit_waits]
    identity = [("job", str(detail.job.pk))]
    write_page(out, partial(job_sections, detail), identity=identity, history=history, next_steps=filter(None, steps))


def _list_bars(detail: JobDetail) -> list[tuple[str, str]]:
    """Return each breaker and quarantine that keeps the job parked, with the command to run next."""
    blockers = []
    for model, _pk, name in detail.blockers:
        kind, command = {
            "breaker": ("breaker", f"pgbroker_breakers show {quote(name)}"),
            "jobtype": ("job type", f"pgbroker_types release {quote(name)}"),
            "errorgroup": ("error", f"pgbroker_jobs release {detail.job.pk}"),
        }[model]
        blockers.append((f"{kind} {name}", f"manage.py {command}"))
    return blockers


def _next_step(wait: LimitWait) -> str:
    if not wait.is_full:
        return "manage.py pgbroker_doctor"
    if wait.limit is None:
        return f"manage.py pgbroker_jobs show {wait.earlier_job.pk}"
    return f"manage.py pgbroker_limits show {quote(wait.limit.name)}"


def _encode_wait(wait: LimitWait) -> dict[str, Any]:
    limit, usage = wait.limit, wait.usage
    return {
        "kind": LimitKind(limit.kind).label if limit else "sequence",
        "name": limit.name if limit else None,
        "key": usage.key,
        "maximum": limit.maximum if limit else None,
        "running": usage.running,
        "tokens": usage.tokens,
        "next_token_seconds": wait.next_token_seconds,
        "parked_ahead": usage.parked.number,
        "earlier_job": wait.earlier_job.pk if wait.earlier_job else None,
        "is_full": wait.is_full,
        "next_step": _next_step(wait),
    }


def _encode_retry(detail: JobDetail) -> dict[str, Any] | None:
    if (outlook := detail.retries) is None:
        return None
    return {
        "policy": outlook.policy,
        "waits": [bounds._asdict() for bounds in outlook.waits],
        "waits_by_error": {name: [each._asdict() for each in waits] for name, waits in outlook.waits_by_error.items()},
    }


def _encode_execution(execution: Execution) -> dict[str, Any]:
    return {
        "attempt": execution.attempt,
        "lease_token": execution.lease_token,
        "outcome": Outcome(execution.outcome).label,
        "leased_at": execution.leased_at,
        "finished_at": execution.finished_at,
        "run_microseconds": execution.run_microseconds,
        "worker": execution.worker.name if execution.worker else None,
        "reason": execution.reason,
        "error_class": execution.error_class,
        "error": execution.error_message,
        "traceback": execution.traceback,
    }
