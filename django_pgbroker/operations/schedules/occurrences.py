"""Create the jobs and run groups for a schedule's occurrences.

A plain occurrence is one job without dependencies, so many can be stored in one statement. A linked occurrence is a run
group or waits for the previous occurrence, and is stored individually.
"""

import json
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import (
    ActionRefused,
    GroupNotFound,
    InvalidOption,
    InvalidSchedule,
    JobFinished,
    JobNotFound,
    PgbrokerError,
)
from django_pgbroker.domain.failures.backoff import DEFAULT_POLICY, RetryPolicy, cap_default_policy
from django_pgbroker.domain.internal_headers import SCHEDULE_HEADER
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.options import JobOptions
from django_pgbroker.domain.schedules.occurrence_header import name_occurrence, write_missed, write_occurrence
from django_pgbroker.domain.schedules.occurrence_states import Cause
from django_pgbroker.domain.schedules.planning import DueSchedule, PlannedOccurrence
from django_pgbroker.domain.schedules.spec import Overlap, ScheduleSpec
from django_pgbroker.domain.schedules.targets import GroupTemplate, JobPlan
from django_pgbroker.domain.validation import MAX_TEXT_LENGTH
from django_pgbroker.domain.workflows.dependencies import NO_LINKS, Dependency, Links, TargetKind, read_links
from django_pgbroker.domain.workflows.dependency_states import Callback
from django_pgbroker.operations.actions.jobs_by_id import cancel_job
from django_pgbroker.operations.databases import is_same_database
from django_pgbroker.operations.enqueue.api import enqueue_jobs
from django_pgbroker.operations.enqueue.entered_arguments import read_entered
from django_pgbroker.operations.enqueue.pipeline import store_jobs
from django_pgbroker.operations.enqueue.prepare import prepare_job, resolve_options
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.signatures import Signature, reject_deduplication
from django_pgbroker.operations.workflows.group_actions import cancel_group
from django_pgbroker.operations.workflows.group_options import read_callbacks, read_group
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.operations.workflows.run_groups import fill_group
from django_pgbroker.registry import registry
from django_pgbroker.runtime.names import missing_names
from django_pgbroker.runtime.payloads import dump_arguments
from django_pgbroker.runtime.schedule_secrets import list_planned_jobs
from django_pgbroker.runtime.tracing import ScheduledRun, find_tracer
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.names import add_names
from django_pgbroker.store.schedules.occurrences import (
    OccurrenceRow,
    link_occurrences,
    lock_and_find_merged,
    record_occurrences,
    track_live_runs,
)

_WAITING_POLICIES = frozenset({Overlap.QUEUE_BEHIND, Overlap.CANCEL_PREVIOUS})

#: An operator requested these occurrences, so they start immediately.
_MANUAL_CAUSES = frozenset({Cause.MANUAL, Cause.BACKFILL})


class NewOccurrence(NamedTuple):
    """An occurrence of a plain schedule and its job, ready to be stored."""

    record: OccurrenceRow
    job: NewJob


class CreatedJob(NamedTuple):
    """The stored job of an occurrence, or the job that holds its unique key."""

    id: int
    schedule_id: int
    scheduled_for: datetime
    job: NewJob
    is_duplicate: bool


def is_plain(spec: ScheduleSpec) -> bool:
    """Return whether each occurrence is one job without dependencies."""
    return isinstance(spec.target, JobPlan) and spec.overlap not in _WAITING_POLICIES


def count_jobs(spec: ScheduleSpec) -> int:
    """Return the number of jobs in one occurrence."""
    return 1 if isinstance(spec.target, JobPlan) else len(spec.target.jobs) + len(spec.target.callbacks)


def check_target(spec: ScheduleSpec, tenant: str, name: str) -> frozenset[str]:
    """Check that the schedule's jobs can be enqueued, and return their queues. Errors are those of ``enqueue()``."""
    settings = get_settings()
    queues = set()
    for plan in spec.plans:
        signature = _build_signature(plan, tenant, name)
        if isinstance(spec.target, GroupTemplate):
            reject_deduplication(signature, "in a scheduled run group")
        dump_arguments(signature.job_type, signature.arguments, settings, None)
        queues.add(resolve_options(signature.job_type, signature.options, settings).queue)
    return frozenset(queues)


def check_entered_target(
    spec: ScheduleSpec, tenant: str, name: str, former: Any = None, source: str | None = None
) -> frozenset[str]:
    """Like ``check_target()``, but also check the arguments' types. ``former`` is the definition being edited."""
    unchanged = [plan["arguments"] for plan in list_planned_jobs(former)]
    for plan in spec.plans:
        if (job_type := registry.get(plan.job)).is_celery_task:
            raise InvalidSchedule(
                "run_group" if isinstance(spec.target, GroupTemplate) else "job",
                f"{plan.job!r} is a Celery task. Add it to Celery's beat_schedule, and run `celery beat` or set "
                "PGBROKER['CELERY_BEAT'].",
            )
        read_entered(job_type, plan.arguments, load_former=lambda: unchanged, warn=False, source=source)
    return check_target(spec, tenant, name)


def find_queues(spec: ScheduleSpec, tenant: str) -> frozenset[str]:
    """Return the queues of the schedule's valid jobs. It must remain possible to disable an invalid schedule."""
    settings = get_settings()
    queues = set()
    for plan in spec.plans:
        with suppress(PgbrokerError):
            queues.add(resolve_options(registry.get(plan.job), plan.options(tenant=tenant), settings).queue)
    return frozenset(queues)


def require_local_queues(queues: Iterable[str], alias: str) -> None:
    """Require the queues to be in the schedule's database, so that its overlap policy and history can see the jobs."""
    for queue in sorted(queues):
        if not is_same_database(home := get_settings().database_of(queue, alias), alias):
            raise InvalidOption(
                f"Queue {queue!r} is in database {home!r}, but the schedule is in {alias!r}. Create the schedule in "
                f"{home!r}, with only queues of that database. If it is declared in code, run migrate for both."
            )


def prepare_occurrence(
    alias: str, schedule: DueSchedule, spec: ScheduleSpec, planned: PlannedOccurrence
) -> NewOccurrence:
    """Prepare a plain occurrence. Errors are those of ``enqueue()``."""
    return NewOccurrence(build_record(schedule.id, planned), _prepare_single(alias, schedule, spec, planned, ()))


def create_plain_if_names_exist(
    gateway: CallerGateway, new: Sequence[NewOccurrence]
) -> tuple[list[CreatedJob], list[NewOccurrence]]:
    """Store the occurrences whose queue, job type and tenant exist. Return their jobs and the other occurrences."""
    missing = missing_names(gateway, [each.job.spec for each in new])
    ready: list[NewOccurrence] = []
    deferred: list[NewOccurrence] = []
    for each in new:
        spec = each.job.spec
        lacks_name = (
            spec.queue in missing.queues or spec.job_type in missing.job_types or spec.tenant in missing.tenants
        )
        (deferred if lacks_name else ready).append(each)
    return _store_plain(gateway, ready), deferred


def create_plain(gateway: CallerGateway, new: Sequence[NewOccurrence]) -> list[CreatedJob]:
    """Store occurrences and return their jobs. Missing queues, job types and tenants are created with them."""
    if names := missing_names(gateway, [each.job.spec for each in new]):
        add_names(gateway, names)
    return _store_plain(gateway, new)


def _store_plain(gateway: CallerGateway, new: Sequence[NewOccurrence]) -> list[CreatedJob]:
    """Store occurrences in the open transaction. An occurrence that already exists gets no job."""
    if not new:
        return []
    recorded = record_occurrences(gateway, [each.record for each in new])
    fresh = {(schedule_id, time.astimezone(UTC)) for schedule_id, time in recorded}
    new = [each for each in new if (each.record.schedule_id, each.record.scheduled_for.astimezone(UTC)) in fresh]
    if not new:
        return []
    tracer = find_tracer()
    ids, duplicates, *_ = store_jobs(gateway, [tracer.create(each.job) if tracer else each.job for each in new])
    created = [
        CreatedJob(ids[position], row.schedule_id, row.scheduled_for, job, position in duplicates)
        for position, (row, job) in enumerate(new)
    ]
    link_occurrences(
        gateway,
        [(each.schedule_id, each.scheduled_for, None if each.is_duplicate else each.id, None) for each in created],
    )
    return created


def create_linked(
    gateway: CallerGateway, schedule: DueSchedule, spec: ScheduleSpec, planned: PlannedOccurrence
) -> JobHandle | RunGroupHandle | None:
    """Store an occurrence that is a run group or waits for the previous one. Return ``None`` if it already exists."""
    if not record_occurrence(gateway, schedule.id, planned):
        return None
    after = _wait_for_earlier(gateway, schedule, spec.overlap) if spec.overlap in _WAITING_POLICIES else ()
    if isinstance(spec.target, JobPlan):
        [job] = enqueue_jobs([_prepare_single(gateway.alias, schedule, spec, planned, after)])
        link_occurrences(gateway, [(schedule.id, planned.scheduled_for, None if job.is_duplicate else job.id, None)])
        return job
    group = _store_group(gateway, schedule, spec, planned, after)
    link_occurrences(gateway, [(schedule.id, planned.scheduled_for, None, group.id)])
    return group


def record_occurrence(gateway: CallerGateway, schedule_id: int, planned: PlannedOccurrence) -> bool:
    """Add an occurrence to the history without a job. Return ``False`` if it already exists."""
    return bool(record_occurrences(gateway, [build_record(schedule_id, planned)]))


def build_record(schedule_id: int, planned: PlannedOccurrence) -> OccurrenceRow:
    """Return the history row for an occurrence."""
    return OccurrenceRow(schedule_id, planned.scheduled_for, planned.state, planned.cause, _describe(planned))


def _describe(planned: PlannedOccurrence) -> str | None:
    return None if planned.missed is None else json.dumps({"missed": write_missed(planned.missed)})


def _occurrence_headers(schedule: DueSchedule, planned: PlannedOccurrence, overlap: Overlap) -> dict[str, Any]:
    may_be_cancelled = overlap is Overlap.CANCEL_PREVIOUS
    header = write_occurrence(
        schedule.name, planned.scheduled_for, planned.cause, planned.missed, may_be_cancelled=may_be_cancelled
    )
    return {SCHEDULE_HEADER: header}


def _wait_for_earlier(gateway: CallerGateway, schedule: DueSchedule, overlap: Overlap) -> tuple[Dependency, ...]:
    """Return dependencies on the unfinished earlier runs, after cancelling them if the policy requires that."""
    earlier = _find_earlier(gateway, schedule)
    if earlier and overlap is Overlap.CANCEL_PREVIOUS:
        # The application's call would be lost with the run that it was merged into.
        merged = lock_and_find_merged(gateway, [each.id for each in earlier if isinstance(each, JobHandle)])
        for each in earlier:
            if not (isinstance(each, JobHandle) and each.id in merged):
                _cancel(each, schedule)
        earlier = _find_earlier(gateway, schedule)
    return tuple(Dependency(each, "release") for each in earlier)


def _find_earlier(gateway: CallerGateway, schedule: DueSchedule) -> list[JobHandle | RunGroupHandle]:
    found: list[JobHandle | RunGroupHandle] = []
    for job_id, group_id in track_live_runs(gateway, schedule.id):
        if job_id is not None:
            found.append(JobHandle(job_id, gateway.alias))
        elif group_id is not None:
            found.append(RunGroupHandle(group_id, "", schedule.tenant, gateway.alias))
    return found


def _cancel(earlier: JobHandle | RunGroupHandle, schedule: DueSchedule) -> None:
    """Cancel an earlier run. Errors are ignored, because the new run waits for it either way."""
    action_kwargs: dict[str, Any] = {
        "actor": f"schedule {schedule.name}"[:MAX_TEXT_LENGTH],
        "reason": "the next occurrence is due",
        "source": "duty",
        "using": earlier.using,
    }
    with suppress(JobFinished, JobNotFound, GroupNotFound, ActionRefused):
        if isinstance(earlier, JobHandle):
            cancel_job(earlier.id, **action_kwargs)
        else:
            cancel_group(f"#{earlier.id}", **action_kwargs)


def _start_of(schedule: DueSchedule, spec: ScheduleSpec, planned: PlannedOccurrence) -> datetime:
    """Return the start time of an occurrence's jobs. Manual runs and backfills have no jitter."""
    if planned.cause in _MANUAL_CAUSES:
        return schedule.now
    key = f"{schedule.tenant}:{schedule.name}"
    return planned.scheduled_for + spec.recurrence.delay_of(planned.scheduled_for, key)


def _choose_retry(plan: JobPlan, spec: ScheduleSpec, planned: PlannedOccurrence) -> RetryPolicy | None:
    """Cap the default delays at the schedule's interval if a run that waits for a retry holds up the next ones.

    Otherwise a job that should run every minute would stay idle for up to half an hour after an outage.
    """
    if spec.overlap not in (Overlap.SKIP, Overlap.QUEUE_BEHIND):
        return None
    following = spec.recurrence.next_after(planned.scheduled_for)
    if following is None or registry.get(plan.job).retry_policy is not DEFAULT_POLICY:
        return None
    capped = cap_default_policy(following.timestamp() - planned.scheduled_for.timestamp())
    return None if capped == DEFAULT_POLICY else capped


def _prepare_single(
    alias: str, schedule: DueSchedule, spec: ScheduleSpec, planned: PlannedOccurrence, after: tuple[Dependency, ...]
) -> NewJob:
    assert isinstance(spec.target, JobPlan)
    overrides = {
        "run_at": _start_of(schedule, spec, planned),
        "key": name_occurrence(schedule.id, planned.scheduled_for),
        "depends_on": after or None,
        "retry": _choose_retry(spec.target, spec, planned),
    }
    headers = _occurrence_headers(schedule, planned, spec.overlap)
    job = _trace_run(_prepare(alias, spec.target, schedule, headers, overrides), schedule, spec, planned)
    # A schedule never changes an existing job. The scheduler skips a duplicate, and an operator gets an error.
    return job._replace(
        keys=tuple(key.on_conflict("raise" if planned.cause in _MANUAL_CAUSES else "skip") for key in job.keys)
    )


def _trace_run(job: NewJob, schedule: DueSchedule, spec: ScheduleSpec, planned: PlannedOccurrence) -> NewJob:
    if (tracer := find_tracer()) is None:
        return job
    is_group = isinstance(spec.target, GroupTemplate)
    return tracer.schedule(job, ScheduledRun(schedule.name, spec.recurrence, planned.cause, is_group))


def _prepare(
    alias: str, plan: JobPlan, schedule: DueSchedule, headers: dict[str, Any], overrides: dict[str, Any]
) -> NewJob:
    job = _build_signature(plan, schedule.tenant, schedule.name, **overrides)
    new = prepare_job(
        job.job_type, job.arguments, job.options, alias, _read_dependencies(job.options), own_headers=headers
    )
    require_local_queues([new.spec.queue], alias)
    return new


def _read_dependencies(options: JobOptions) -> Links:
    """Return a job's dependencies. They wait for all members of an earlier group, which can complete before that."""
    links = read_links(options) or NO_LINKS
    edges = (
        edge._replace(callback=Callback.ENDED) if edge.target.kind is TargetKind.GROUP else edge for edge in links.edges
    )
    return links._replace(edges=tuple(edges))


def _store_group(
    gateway: CallerGateway,
    schedule: DueSchedule,
    spec: ScheduleSpec,
    planned: PlannedOccurrence,
    after: tuple[Dependency, ...],
) -> RunGroupHandle:
    """Store an occurrence's run group. Members without dependencies in the template depend on ``after``."""
    template = spec.target
    assert isinstance(template, GroupTemplate)
    group_spec = read_group(
        name_occurrence(schedule.id, planned.scheduled_for),
        template.completion,
        tenant=schedule.tenant,
        created_by=f"schedule {schedule.name}"[:MAX_TEXT_LENGTH],
    )
    callbacks = read_callbacks(
        **{name: _build_signature(plan, schedule.tenant, schedule.name) for name, plan in template.callbacks.items()}
    )
    run_at = _start_of(schedule, spec, planned)
    headers = _occurrence_headers(schedule, planned, spec.overlap)
    with fill_group(group_spec, callbacks, gateway.alias, None, headers) as group:
        jobs = []
        for member in template.jobs:
            member_dependencies = tuple(
                Dependency({"kind": "job", "name": name}, member.on_failure) for name in member.depends_on
            )
            overrides = {
                "run_at": run_at,
                "group": group,
                "name": member.name,
                "depends_on": member_dependencies or after or None,
                "retry": _choose_retry(member.job, spec, planned),
            }
            jobs.append(_prepare(gateway.alias, member.job, schedule, headers, overrides))
        first = next(position for position, member in enumerate(template.jobs) if not member.depends_on)
        jobs[first] = _trace_run(jobs[first], schedule, spec, planned)
        enqueue_jobs(jobs)
    return group


def _build_signature(plan: JobPlan, tenant: str, schedule: str, /, **overrides: Any) -> Signature:
    job_type = registry.get(plan.job)
    options = plan.options(tenant=tenant, created_by=f"schedule {schedule}"[:MAX_TEXT_LENGTH], **overrides)
    return Signature(job_type, job_type.bind_stored(plan.arguments, warn=False, strict=False), options)
