"""Format jobs and their dependencies as table rows, detail pages and JSON."""

from collections.abc import Iterable, Sequence
from shlex import quote
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.failures.retry_preview import DelayBounds
from django_pgbroker.domain.formatting import short_class_name
from django_pgbroker.domain.limits.rules import LimitKind
from django_pgbroker.domain.states import JobState, Outcome, ParkedReason
from django_pgbroker.domain.workflows.graph import EdgeDetail, EdgeStatus, describe_deferred_target
from django_pgbroker.management.output.audit import encode_entry
from django_pgbroker.management.output.job_logs import encode_stack
from django_pgbroker.management.output.rendering import write_page
from django_pgbroker.management.output.text import format_time
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.models.jobs import PayloadFields
from django_pgbroker.operations.limits.overview import LimitWait
from django_pgbroker.operations.queries.job_detail import JobDetail
from django_pgbroker.operations.workflows.dependency_graph import JobDependencies
from django_pgbroker.presenters.jobs import executions_section, job_sections, traceback_sections
from django_pgbroker.presenters.timeline import list_events, timeline_section
from django_pgbroker.presenters.values import Section
from django_pgbroker.presenters.wait_causes import explain_wait

LIVE_COLUMNS = ("id", "state", "type", "queue", "tenant", "priority", "attempt", "created", "due", "worker")
FINISHED_COLUMNS = ("id", "state", "type", "queue", "tenant", "attempt", "created", "finished", "error", "reason")
_FAILED = frozenset({JobState.DEAD, JobState.CANCELLED, JobState.EXPIRED})


def live_row(job: Job) -> tuple[str, ...]:
    """Return the cells for ``LIVE_COLUMNS``."""
    return (
        str(job.pk),
        "awaiting recovery" if getattr(job, "awaits_recovery", False) else describe_state(job),
        job.job_type.name,
        job.queue.name,
        job.tenant.name,
        str(job.priority),
        f"{job.attempt}/{job.max_attempts}",
        format_time(job.created_at),
        format_time(job.available_at),
        job.worker.name if job.worker else "",
    )


def finished_row(job: Any) -> tuple[str, ...]:
    """Return the cells for ``FINISHED_COLUMNS``."""
    return (
        str(job.pk),
        JobState(job.state).label,
        job.job_type.name,
        job.queue.name,
        job.tenant.name,
        f"{job.attempt}/{job.max_attempts}",
        format_time(job.created_at),
        format_time(job.finished_at),
        describe_error(job.error_class, job.error_start),
        job.reason or "",
    )


def describe_error(error_class: str | None, message: str | None) -> str:
    """Return the exception class without its module, followed by the message."""
    name = short_class_name(error_class)
    return ": ".join(part for part in (name, message) if part)


def describe_state(job: Any) -> str:
    """Return a job's state, including the reason it is parked or a pending cancellation."""
    if isinstance(job, Job):
        if job.cancel_requested_at is not None:
            return "running, cancel requested"
        if (waits_for := describe_parking(job)) is not None:
            return f"parked: {waits_for}"
    return JobState(job.state).label


def describe_parking(job: Job) -> str | None:
    """Return the reason why a job is parked, or ``None`` if it isn't."""
    if job.state != JobState.PARKED or job.parked_reason is None:
        return None
    known = {reason.value: reason.label for reason in ParkedReason}
    return known.get(job.parked_reason, f"reason {job.parked_reason}")


def encode_job(job: Any) -> dict[str, Any]:
    """Return the documented JSON object for a job. Keys that don't apply to its state are null."""
    is_live = isinstance(job, Job)
    worker = job.worker if is_live else None
    return {
        "id": job.pk,
        "state": JobState(job.state).label,
        "type": job.job_type.name,
        "queue": job.queue.name,
        "tenant": job.tenant.name,
        "priority": job.priority,
        "attempt": job.attempt,
        "max_attempts": job.max_attempts,
        "created_at": job.created_at,
        "available_at": job.available_at,
        "finished_at": None if is_live else job.finished_at,
        "worker": worker.name if worker else None,
        "parked_for": describe_parking(job) if is_live else None,
        "cancel_requested_at": job.cancel_requested_at if is_live else None,
        "error_class": None if is_live else job.error_class,
        "error": None if is_live else _read_error(job),
        "reason": None if is_live else job.reason,
    }


def _read_error(job: ArchivedJob) -> str | None:
    """Return the error message, or only its start if the job was read for a list."""
    start: str | None = job.error_start if hasattr(job, "error_start") else job.error_message
    return start


def encode_dependencies(found: JobDependencies) -> dict[str, Any]:
    """Return the documented JSON keys for a job's dependencies and dependents."""
    return {
        "waits_for": [
            {**_encode_edge(edge), **_encode_parent(edge, found), "next_step": next_dependency_step(edge, found)}
            for edge in found.waits_for
        ],
        "waited_for_by": [{**_encode_edge(edge), **_encode_child(edge, found)} for edge in found.waited_for_by],
    }


def name_parent(edge: EdgeDetail, found: JobDependencies) -> str:
    """Return the name of a dependency, such as ``load (job 7)``, ``group daily (#3), failed`` or ``signal paid``."""
    if edge.depends_on_job_id is not None:
        label = found.labels.get(edge.depends_on_job_id)
        name = (label.name or label.key) if label else None
        return f"{name} (job {edge.depends_on_job_id})" if name else f"job {edge.depends_on_job_id}"
    if edge.depends_on_group_id is not None:
        group = found.groups.get(edge.depends_on_group_id)
        name = f"group {group.name} (#{group.id})" if group else f"group #{edge.depends_on_group_id}"
        return name if edge.callback is None else f"{name}, {edge.callback.name.lower()}"
    return f"signal {edge.signal}" if edge.signal is not None else describe_deferred_target(edge.wanted or {})


def next_dependency_step(edge: EdgeDetail, found: JobDependencies) -> str | None:
    """Return the command to suggest for a dependency that is blocking a job or has cancelled it."""
    if edge.status in {EdgeStatus.SATISFIED, EdgeStatus.RELEASED}:
        return None
    if edge.status is EdgeStatus.WAITING and edge.signal is not None and edge.sent_at is None:
        return f"manage.py pgbroker_signals send {quote(edge.signal)}"
    if edge.depends_on_job_id is not None:
        label = found.labels.get(edge.depends_on_job_id)
        if label is not None and label.state in _FAILED:
            retried = found.retries.get(label.id)
            return f"manage.py pgbroker_jobs {f'retry {retried}' if retried else f'show {label.id}'}"
        if label is not None and label.state is JobState.BLOCKED and edge.status is EdgeStatus.WAITING:
            return f"manage.py pgbroker_jobs show {edge.depends_on_job_id}"
    if edge.depends_on_group_id is not None and edge.status is not EdgeStatus.NOT_MET:
        return f"manage.py pgbroker_groups show '#{edge.depends_on_group_id}'"
    return f"manage.py pgbroker_jobs release {edge.job_id}" if edge.status is EdgeStatus.HELD else None


def _state_of_parent(edge: EdgeDetail, found: JobDependencies) -> str:
    if edge.depends_on_job_id is not None:
        label = found.labels.get(edge.depends_on_job_id)
        return label.state.label if label else "gone"
    if edge.depends_on_group_id is not None:
        group = found.groups.get(edge.depends_on_group_id)
        return group.state.label if group else "gone"
    if edge.signal is not None:
        return "sent" if edge.sent_at else "not sent"
    return "not enqueued"


def _encode_edge(edge: EdgeDetail) -> dict[str, Any]:
    return {
        "standing": edge.status.value,
        "on_failure": edge.on_failure.label,
        "deadline_at": edge.deadline_at,
        "deadline_seconds": edge.deadline_seconds,
        "reason": edge.reason,
    }


def _encode_parent(edge: EdgeDetail, found: JobDependencies) -> dict[str, Any]:
    return {
        "job": edge.depends_on_job_id,
        "group": edge.depends_on_group_id,
        "signal": edge.signal,
        "reference": describe_deferred_target(edge.wanted) if edge.wanted is not None else None,
        "name": name_parent(edge, found),
        "state": _state_of_parent(edge, found),
        "callback": edge.callback.name.lower() if edge.callback else None,
    }


def _encode_child(edge: EdgeDetail, found: JobDependencies) -> dict[str, Any]:
    label = found.labels.get(edge.job_id)
    return {
        "job": edge.job_id,
        "name": (label.name or label.key) if label else None,
        "type": label.job_type if label else None,
        "state": label.state.label if label else None,
    }


def encode_job_detail(detail: JobDetail, history: Sequence[Any]) -> dict[str, Any]:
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
        "waiting_because": [each._asdict() for each in explain_wait(detail)],
        "parked_by": [{"name": name, "next_step": step} for name, step in _list_blockers(detail)],
        "limited_by": [_encode_wait(wait) for wait in detail.limit_waits],
        "tags": list(detail.tags),
        "is_prefetched": detail.is_prefetched,
        "awaits_recovery": detail.awaits_recovery,
        "abandoned_on": [each.worker_id for each in detail.abandoned],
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
        "stack": detail.stack and encode_stack(detail.stack),
        **encode_dependencies(detail.dependencies),
        "audit": [encode_entry(entry) for entry in history],
    }


def write_job_detail(out: OutputWrapper, detail: JobDetail, history: Sequence[Any]) -> None:
    found = detail.dependencies
    steps = [
        *(step for _name, step in _list_blockers(detail)),
        *(next_dependency_step(edge, found) for edge in found.waits_for),
    ]
    steps += [_next_limit_step(wait) for wait in detail.limit_waits]
    identity = [("job", str(detail.job.pk))]

    def present() -> list[Section]:
        timeline = timeline_section(list_events(detail, detail.executions, history))
        earlier = traceback_sections(None if detail.current_failure else detail.last_failure)
        return job_sections(detail, [timeline, executions_section(detail), *earlier])

    write_page(out, present, identity=identity, history=history, next_steps=filter(None, steps))


def _list_blockers(detail: JobDetail) -> list[tuple[str, str]]:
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


def _next_limit_step(wait: LimitWait) -> str:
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
        "next_step": _next_limit_step(wait),
    }


def _encode_retry(detail: JobDetail) -> dict[str, Any] | None:
    if (preview := detail.retries) is None:
        return None
    return {
        "policy": preview.policy,
        "waits": _encode_delays(preview.waits),
        "waits_by_error": {name: _encode_delays(waits) for name, waits in preview.waits_by_error.items()},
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


def _encode_delays(delays: Iterable[DelayBounds]) -> list[dict[str, float]]:
    return [{"attempt": attempt, "least_seconds": least, "most_seconds": most} for attempt, least, most in delays]
