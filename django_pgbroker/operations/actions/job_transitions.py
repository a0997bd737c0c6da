"""The change that each action makes to a batch of locked jobs."""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain import actions
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.credentials import has_redacted
from django_pgbroker.domain.errors import InvalidPayload
from django_pgbroker.domain.internal_headers import SEQUENCE_HEADER
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.typed.serialization import drop_order
from django_pgbroker.operations.actions.permissions import is_allowed
from django_pgbroker.operations.actions.unique_keys import (
    RedriveKeys,
    describe_held_key,
    exchange_key,
    find_key,
    is_unique,
)
from django_pgbroker.operations.actors import Actor
from django_pgbroker.operations.enqueue.entered_arguments import read_entered
from django_pgbroker.operations.enqueue.offload import offload
from django_pgbroker.operations.enqueue.pipeline import run_pipeline
from django_pgbroker.operations.enqueue.task_jobs import as_new_task, is_task_job
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.encryption import redact_arguments
from django_pgbroker.runtime.hidden_arguments import could_reveal, keep_hidden
from django_pgbroker.runtime.lifecycle import jobs_redriven, redrive_requested
from django_pgbroker.runtime.names import is_dry_run
from django_pgbroker.runtime.payloads import (
    dump_arguments,
    encrypt_payload,
    has_same_arguments,
    load_for_editing,
    load_key_arguments,
    read_payload,
)
from django_pgbroker.store import job_changes as store
from django_pgbroker.store.enqueue import write_json
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_locks import LockedJob
from django_pgbroker.store.live_workers import find_abandoned_handlers
from django_pgbroker.store.personal_data.holds import lock_holds
from django_pgbroker.store.progress import find_steps
from django_pgbroker.store.workflows.dependents import update_dependents
from django_pgbroker.store.workflows.handled_failures import forget_step_failures, lock_handled_failures
from django_pgbroker.store.workflows.plans import find_additions
from django_pgbroker.store.workflows.redrive import (
    find_unredrivable,
    lock_open_parents,
    recount_unmet,
    repeat_dependency_updates,
)
from django_pgbroker.store.workflows.run_groups import aggregate_groups

#: The number of edges and the chain depth up to which a redrive restores cancelled dependents immediately. A
#: maintenance task restores the rest.
_MAX_RESTORED_EDGES = 500
_MAX_RESTORED_DEPTH = 20


@dataclass(frozen=True)
class BatchResult:
    """The result of applying an action to one batch.

    Attributes:
        changed: The IDs of the changed jobs.
        after: The new values for the audit entry, as strict JSON.
        before: The old values for the audit entry, in addition to the states.
        woken: The queues to notify, because jobs can start earlier than their workers expect.
        requested: The IDs of running jobs that were asked to stop, by this action or an earlier one.
        created: The IDs of new jobs.
        unchanged: The default reason why a locked job is not in ``changed``.
        reasons: The reasons for individual jobs, by ID.
    """

    changed: Sequence[int]
    after: Mapping[str, Any]
    before: Mapping[str, Any] | None = None
    woken: frozenset[str] = frozenset()
    requested: Sequence[int] = ()
    created: Sequence[int] = ()
    unchanged: str = "changed concurrently"
    reasons: Mapping[int, str] = field(default_factory=dict)


type Options = Mapping[str, Any]
type Transition = Callable[[CallerGateway, Sequence[LockedJob], Options, Actor], BatchResult]


def _cancel(gateway: CallerGateway, jobs: Sequence[LockedJob], _options: Options, actor: Actor) -> BatchResult:
    running = [job for job in jobs if job.state is JobState.RUNNING]
    waiting = [job for job in jobs if job.state is not JobState.RUNNING]
    cancelled = store.change(gateway, "cancel_jobs", waiting, actor=actor.name, reason=actor.reason) if waiting else []
    requested = (
        store.change(gateway, "request_cancels", running, actor=actor.name, reason=actor.reason) if running else []
    )
    after: dict[str, Any] = {}
    if cancelled:
        after["state"] = JobState.CANCELLED.label
    if requested:
        after["cancel_requested"] = len(requested)
    unchanged = "cancellation already requested, still running"
    return BatchResult(sorted(cancelled + requested), after, requested=[job.id for job in running], unchanged=unchanged)


def _run_now(gateway: CallerGateway, jobs: Sequence[LockedJob], _options: Options, _actor: Actor) -> BatchResult:
    changed = store.change(gateway, "run_jobs_now", jobs)
    return BatchResult(changed, {"state": JobState.PENDING.label}, woken=_queues_of(jobs))


def _retry(gateway: CallerGateway, jobs: Sequence[LockedJob], _options: Options, actor: Actor) -> BatchResult:
    scheduled = [job for job in jobs if not job.state.is_finished]
    finished = [job for job in jobs if job.state.is_finished]
    due = list(_run_now(gateway, scheduled, {}, actor).changed) if scheduled else []
    after: dict[str, Any] = {"state": JobState.PENDING.label}
    if not finished:
        return BatchResult(sorted(due), after, woken=_queues_of(jobs))
    redriven = _redrive(gateway, finished, {"keep_attempts": False}, actor)
    if blocked := redriven.after.get("blocked"):
        after["blocked"] = blocked
    return BatchResult(
        sorted([*due, *redriven.changed]),
        after,
        woken=_queues_of(scheduled) | redriven.woken,
        reasons=redriven.reasons,
    )


def _redrive(gateway: CallerGateway, jobs: Sequence[LockedJob], options: Options, _actor: Actor) -> BatchResult:
    """Restore the jobs and the dependents they cancelled.

    Skip jobs whose handler still runs or whose dependencies can never be met, and without ``force`` those whose failure
    has been handled.
    """
    keep_attempts, force = bool(options.get("keep_attempts")), bool(options.get("force"))
    handled = lock_handled_failures(gateway, [job.id for job in jobs])
    refused = {} if force else dict(handled.refused)
    replies: list[Any] = redrive_requested.send(None, jobs=jobs, using=gateway.alias)
    for _, reasons in replies:
        refused |= reasons
    refused |= {
        each.job_id: f"still running on worker {each.worker_id} ({each.worker}), wait for it or stop that worker"
        for each in find_abandoned_handlers(gateway, [job.id for job in jobs])
    }
    jobs = [job for job in jobs if job.id not in refused]
    keys = RedriveKeys(gateway, jobs)
    ids = [job.id for job in jobs if job.id not in keys.refused]
    unsatisfiable = find_unredrivable(ids, lock_open_parents(gateway, ids))
    redriven = store.redrive_jobs(
        gateway,
        [job_id for job_id in ids if job_id not in unsatisfiable],
        keep_attempts=keep_attempts,
        timeout_seconds=get_settings().default_timeout_seconds,
    )
    changed = sorted(job.id for job in redriven)
    keys.take(changed)
    blocked = [job.id for job in redriven if job.state is JobState.BLOCKED]
    if blocked:
        recount_unmet(gateway, blocked)
        repeat_dependency_updates(gateway, blocked)
    updated = update_dependents(gateway, _MAX_RESTORED_EDGES, _MAX_RESTORED_DEPTH, changed)
    if changed:
        aggregate_groups(gateway, handled.group_ids)
    after: dict[str, Any] = {"state": JobState.PENDING.label, "attempts": "kept" if keep_attempts else "reset"}
    if force:
        forget_step_failures(gateway, changed)
        after["force"] = True
    if blocked:
        after["blocked"] = len(blocked)
    if not is_dry_run(gateway.alias):
        jobs_redriven.send(None, jobs=[job for job in jobs if job.id in changed], using=gateway.alias)
    return BatchResult(
        changed,
        after,
        woken=frozenset(job.queue for job in redriven) | updated.woken_queues,
        reasons=unsatisfiable | keys.refused | refused,
    )


def _discard(gateway: CallerGateway, jobs: Sequence[LockedJob], _options: Options, actor: Actor) -> BatchResult:
    protected = {hold.tenant for hold in lock_holds(gateway)}
    refused = {job.id: "its tenant is under a legal hold" for job in jobs if job.tenant in protected}
    free = [job for job in jobs if job.id not in refused]
    changed = store.change(gateway, "discard_jobs", free, actor=actor.name, reason=actor.reason)
    return BatchResult(changed, {"state": JobState.CANCELLED.label}, reasons=refused)


def _postpone(gateway: CallerGateway, jobs: Sequence[LockedJob], options: Options, _actor: Actor) -> BatchResult:
    changed = store.change(gateway, "postpone_jobs", jobs, run_at=datetime.fromisoformat(options["run_at"]))
    after = {"state": JobState.SCHEDULED.label, "available_at": options["run_at"]}
    return BatchResult(changed, after, unchanged="would expire before the new start time")


def _set_priority(gateway: CallerGateway, jobs: Sequence[LockedJob], options: Options, _actor: Actor) -> BatchResult:
    priority = options["priority"]
    changed = store.change(gateway, "set_job_priorities", jobs, priority=priority)
    return BatchResult(
        changed, {"priority": priority}, woken=_queues_of(jobs), unchanged=f"priority is already {priority}"
    )


def _move(gateway: CallerGateway, jobs: Sequence[LockedJob], options: Options, _actor: Actor) -> BatchResult:
    queue = options["queue"]
    changed = store.change(gateway, "move_jobs", jobs, queue=queue)
    return BatchResult(changed, {"queue": queue}, woken=frozenset({queue}), unchanged=f"already in queue {queue!r}")


def _release(gateway: CallerGateway, jobs: Sequence[LockedJob], _options: Options, actor: Actor) -> BatchResult:
    parked = [job for job in jobs if job.state is JobState.PARKED]
    blocked = [job for job in jobs if job.state is JobState.BLOCKED]
    changed = store.change(gateway, "release_jobs", parked) if parked else []
    if blocked:
        changed = sorted([*changed, *store.release_blocked_jobs(gateway, blocked, actor.name, actor.reason)])
    return BatchResult(changed, {"state": JobState.PENDING.label}, woken=_queues_of(jobs))


def _edit(gateway: CallerGateway, jobs: Sequence[LockedJob], options: Options, actor: Actor) -> BatchResult:
    [job] = jobs
    declared = registry.get(job.job_type)
    stored = store.find_job_to_clone(gateway, job, get_settings().default_timeout_seconds)
    if stored is None:
        return BatchResult([], {}, unchanged="payload no longer exists")
    if "replaces" in options and drop_order(json.loads(stored.arguments)) != options["replaces"]:
        return BatchResult([], {}, unchanged="its arguments have changed since they were read")
    if reason := _check_version(declared, stored):
        return BatchResult([], {}, unchanged=reason)
    arguments = _encode(declared, stored, options["arguments"], actor)
    payloads = (stored.arguments, stored.spec.version), (arguments, declared.version)
    if find_additions(gateway, job.id) and not has_same_arguments(declared, job.tenant, *payloads):
        reason = "it has added steps for its current arguments, cancel its run group and start another"
        return BatchResult([], {}, unchanged=reason)
    if reason := _check_sequence(declared, stored, arguments) or exchange_key(gateway, job, *payloads):
        return BatchResult([], {}, unchanged=reason)
    after: dict[str, Any] = {}
    if find_steps(gateway, job.id) and not has_same_arguments(declared, job.tenant, *payloads):
        after["deleted_steps"] = gateway.execute("delete_steps", {"id": job.id})
    arguments = offload(gateway, job.id, job.job_type, arguments)
    store.edit_job(gateway, job.id, arguments, declared.version, is_dead_letter=job.state.is_finished)
    old, new = (
        {"arguments": redact_arguments(drop_order(json.loads(text)), job.job_type)}
        for text in (stored.arguments, arguments)
    )
    return BatchResult([job.id], new | after, before=old, woken=_queues_of(jobs))


def _check_version(job_type: JobType, stored: NewJob) -> str | None:
    """Refuse arguments of a newer version, which would be stored as the older one and then be upcast twice."""
    if stored.spec.version <= job_type.version:
        return None
    return f"its arguments have version {stored.spec.version}, use a process with that version of the code"


def _check_sequence(job_type: JobType, stored: NewJob, arguments: str) -> str | None:
    """Refuse a different sequence key. Sequences are ordered by ID, so the job would overtake others."""
    if job_type.sequence is None:
        return None
    old = load_key_arguments(job_type, stored.arguments, stored.spec.version, stored.spec.tenant)
    allowed = (
        json.loads(stored.headers or "{}").get(SEQUENCE_HEADER),
        job_type.sequence.render(old, job_type.signature),
    )
    if job_type.sequence.render(load_key_arguments(job_type, arguments), job_type.signature) in allowed:
        return None
    return "the new arguments have a different sequence key, clone the job instead"


def _clone(gateway: CallerGateway, jobs: Sequence[LockedJob], options: Options, actor: Actor) -> BatchResult:
    [job] = jobs
    clone = store.find_job_to_clone(gateway, job, get_settings().default_timeout_seconds)
    if clone is None:
        return BatchResult([], {}, unchanged="payload no longer exists")
    changes = {name: options[name] for name in ("queue", "priority") if options.get(name) is not None}
    spec = clone.spec._replace(created_by=actor.name, **changes)
    if "arguments" in options:
        declared = registry.get(job.job_type)
        if reason := _check_version(declared, clone):
            return BatchResult([], {}, unchanged=reason)
        arguments = _encode(declared, clone, options["arguments"], actor)
        spec = spec._replace(version=declared.version)
        clone = clone._replace(headers=_with_sequence(clone.headers, job.job_type, arguments))
    else:
        arguments = encrypt_payload(job.job_type, read_payload(clone.arguments), job.tenant)
    keys = (find_key(job, arguments, spec.version).on_conflict("skip"),) if is_unique(job) else ()
    clone = clone._replace(spec=spec, arguments=arguments, keys=keys)
    stored = run_pipeline([as_new_task(clone) if is_task_job(clone) else clone])
    [new_id] = stored.ids
    if stored.duplicates:
        return BatchResult([], {}, unchanged=describe_held_key(new_id))
    return BatchResult([job.id], {"clone": new_id, "queue": spec.queue}, created=[new_id])


def _with_sequence(headers: str | None, job_type: str, arguments: str) -> str | None:
    """Return headers, as JSON text, with the sequence key of these arguments."""
    declared = registry.get(job_type)
    if declared.sequence is None:
        return headers
    sequence = declared.sequence.render(load_key_arguments(declared, arguments), declared.signature)
    return write_json({**json.loads(headers or "{}"), SEQUENCE_HEADER: sequence})


def _encode(job_type: JobType, stored: NewJob, arguments: Mapping[str, object], actor: Actor) -> str:
    """Check new arguments for a job against its handler, and return them as JSON text."""
    tenant = stored.spec.tenant
    if job_type.is_celery_task or has_redacted(arguments):
        former = load_for_editing(job_type, stored.arguments, stored.spec.version, tenant)
        if could_reveal(arguments, former, job_type.sensitive) and not is_allowed(
            actor, actions.REVEAL_JOB, queue=stored.spec.queue, tenant=tenant
        ):
            raise InvalidPayload(
                "arguments",
                "This task has hidden values and its own argsrepr or kwargsrepr. To change its arguments, you need "
                "permission to reveal them.",
            )
        arguments = keep_hidden(arguments, former, job_type.sensitive)
    bound = read_entered(
        job_type, arguments, load_former=lambda: [load_key_arguments(job_type, stored.arguments)], source=actor.source
    )
    if job_type.check_change:
        job_type.check_change(load_key_arguments(job_type, stored.arguments), bound)
    return dump_arguments(job_type, bound, get_settings(), tenant)


def _queues_of(jobs: Sequence[LockedJob]) -> frozenset[str]:
    return frozenset(job.queue for job in jobs)


#: The function that applies each action to one batch of locked jobs.
TRANSITIONS: dict[Action, Transition] = {
    actions.CANCEL_JOB: _cancel,
    actions.RUN_JOB_NOW: _run_now,
    actions.RETRY_JOB: _retry,
    actions.POSTPONE_JOB: _postpone,
    actions.SET_JOB_PRIORITY: _set_priority,
    actions.MOVE_JOB: _move,
    actions.RELEASE_JOB: _release,
    actions.EDIT_JOB: _edit,
    actions.CLONE_JOB: _clone,
    actions.REDRIVE_JOB: _redrive,
    actions.DISCARD_JOB: _discard,
    actions.PURGE_QUEUE: _cancel,
    actions.CANCEL_GROUP: _cancel,
    actions.REDRIVE_GROUP: _redrive,
}
