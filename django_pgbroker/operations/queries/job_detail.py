"""Read everything about one job, live or archived, for its admin page and ``pgbroker_jobs show``."""

import json
import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, NamedTuple

from django.db.models import Case, QuerySet, When

from django_pgbroker.conf import current_database
from django_pgbroker.domain.batches import SMALL_BYTES
from django_pgbroker.domain.credentials import hide_credentials
from django_pgbroker.domain.errors import JobNotFound
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.redaction import Secrets
from django_pgbroker.domain.schedules.occurrence_header import JobOccurrence, read_occurrence
from django_pgbroker.domain.sensitive import WAITING_FOR_KEY
from django_pgbroker.domain.states import (
    WAITING_FOR_CONNECTION,
    WAITING_FOR_DEPLOY,
    JobState,
    Outcome,
    OutcomeCause,
    ParkedReason,
)
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.models import ArchivedJob, Breaker, Execution, Job, JobStep, JobTag, Schedule
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.jobs import PREFETCHED, PREFETCHED_HELP
from django_pgbroker.models.managers import with_titles
from django_pgbroker.models.sizes import EstimatedSize
from django_pgbroker.models.workers import AWAITS_RECOVERY
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.failures.retry_preview import RetryPreview, preview_retries
from django_pgbroker.operations.limits.overview import LimitWait, read_limit_waits
from django_pgbroker.operations.queries.job_logs import read_latest_stack
from django_pgbroker.operations.queries.wait_causes import LiveJob, WaitCause, find_wait_causes
from django_pgbroker.operations.workflows.dependency_graph import JobDependencies, read_dependencies
from django_pgbroker.runtime.encryption import find_sensitive, redact_arguments
from django_pgbroker.runtime.hidden_arguments import find_secrets_in, hide_arguments
from django_pgbroker.store.live_workers import AbandonedHandler, find_abandoned_handlers, list_live_workers

#: The maximum number of executions and steps that are read with one job.
SHOWN_ROWS = 50

_FREE_TEXT = ("error_message", "traceback", "reason", "message", "result", "headers")


class Blocker(NamedTuple):
    """A circuit breaker, job type or error group that keeps a job parked."""

    model: str
    pk: int
    name: str


@dataclass(frozen=True, slots=True)
class JobDetail:
    """The details of one job.

    Attributes:
        job: A ``Job`` or an ``ArchivedJob``.
        payload_row: A ``JobPayload``, the archived job itself, or ``None``.
        progress: The last reported ``done``, ``total`` and ``stage``.
        executions: Newest first.
        last_failure: The newest execution with a traceback.
        steps: The latest steps, oldest first, and the cursor, which is the step without a name. A step has no
            ``result`` unless it ``is_loaded``.
        schedule_id: The schedule of ``occurrence``, unless it has been deleted.
        stack: The newest ``JobLog`` row with a stack.
        abandoned: The handlers of finished attempts that are still running.
    """

    job: Any
    payload_row: Any
    progress: Mapping[str, Any] | None
    progress_at: datetime | None
    executions: tuple[Any, ...]
    last_failure: Any
    steps: tuple[Any, ...]
    dependencies: JobDependencies
    blockers: tuple[Blocker, ...]
    limit_waits: tuple[LimitWait, ...]
    retries: RetryPreview | None
    occurrence: JobOccurrence | None
    schedule_id: int | None
    tags: tuple[str, ...]
    stack: Any = None
    wait_causes: tuple[WaitCause, ...] = ()
    abandoned: tuple[AbandonedHandler, ...] = ()

    @property
    def state(self) -> JobState:
        return JobState(self.job.state)

    @property
    def is_live(self) -> bool:
        return isinstance(self.job, Job)

    @property
    def is_prefetched(self) -> bool:
        return self.is_live and self.job.is_prefetched and not self.awaits_recovery

    @property
    def awaits_recovery(self) -> bool:
        return bool(getattr(self.job, "awaits_recovery", False))

    @property
    def current_failure(self) -> Any:
        """The last failure, unless the job has completed since."""
        return None if self.state is JobState.COMPLETED else self.last_failure

    @property
    def arguments(self) -> Any:
        """The stored arguments, with hidden values redacted."""
        return redact_arguments(getattr(self.payload_row, "arguments", None), self.job.job_type.name)

    @property
    def missing_key(self) -> str | None:
        """Why the last worker could not decrypt a job that is still waiting."""
        return self._find_wait(OutcomeCause.MISSING_KEY, WAITING_FOR_KEY)

    @property
    def argument_mismatch(self) -> str | None:
        """Why the arguments of a job that is still waiting did not fit the last worker's code."""
        return self._find_wait(OutcomeCause.ARGUMENT_MISMATCH, WAITING_FOR_DEPLOY)

    @property
    def connection_error(self) -> str | None:
        """Why the handler of a job that is still waiting could not connect."""
        return self._find_wait(OutcomeCause.NO_CONNECTION, WAITING_FOR_CONNECTION)

    def _find_wait(self, cause: OutcomeCause, prefix: str) -> str | None:
        """The cause can be missing, and outlasts later attempts, so the last execution has to match too."""
        last = self.executions[0] if self.executions else None
        reason = (last.reason or "") if last and last.outcome == Outcome.SNOOZED else ""
        is_waiting = self.is_live and self.state is not JobState.RUNNING and self.job.snooze_cause in (cause, None)
        return reason.removeprefix(prefix) if is_waiting and reason.startswith(prefix) else None

    @property
    def state_help(self) -> str:
        return str(PREFETCHED_HELP) if self.is_prefetched else ""


def with_job_names(jobs: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
    """Add the related rows that lists and ``read_job_detail()`` need."""
    # Prefetch tables that can be large: with statistics taken while one was empty, a join scans it for each job.
    related = ("worker", "progress", "run_group") if jobs.model is Job else ("run_group",)
    if jobs.model is Job:
        jobs = jobs.annotate(is_prefetched=PREFETCHED, awaits_recovery=AWAITS_RECOVERY)
    return with_titles(jobs.select_related("queue", "job_type", "tenant").prefetch_related(*related))


def read_job(job_id: int, *, using: str | None = None) -> JobDetail:
    """Return the details of a live or archived job, or raise ``JobNotFound``."""
    database = using or current_database()
    return read_job_detail(find_job(job_id, database), database)


def read_job_detail(job: Any, using: str | None = None, *, max_step_bytes: float = math.inf) -> JobDetail:
    """Return the details of a job that was read through ``with_job_names()``.

    Large results of steps are only read until the cursor and the newer steps have reached ``max_step_bytes``.
    """
    database = using or current_database()
    payload_row, progress, progress_at = find_payload(job), getattr(job, "progress", None), None
    if isinstance(job, Job) and progress is not None:
        progress, progress_at = progress.reported._asdict(), progress.updated_at
    history = Execution.objects.using(database).for_job(job.pk).order_by("-lease_token")
    executions = tuple(history.prefetch_related("worker")[:SHOWN_ROWS])
    last_failure = next((each for each in executions if each.traceback), None)
    if last_failure is None and len(executions) == SHOWN_ROWS:
        last_failure = history.filter(traceback__isnull=False).first()
    may_run_on = any(each.outcome != Outcome.COMPLETED for each in executions)
    occurrence = read_occurrence(json.dumps(payload_row.headers)) if payload_row and payload_row.headers else None
    schedules = Schedule.objects.using(database).filter(tenant_id=job.tenant_id).values_list("pk", flat=True)
    detail = JobDetail(
        job=job,
        payload_row=payload_row,
        progress=progress,
        progress_at=progress_at,
        executions=executions,
        last_failure=last_failure,
        steps=_read_steps(job.pk, database, max_step_bytes),
        dependencies=read_dependencies(job.pk, database),
        blockers=_read_blockers(job, database) if job.state == JobState.PARKED else (),
        limit_waits=read_limit_waits(job, database),
        retries=preview_retries(job, payload_row),
        occurrence=occurrence,
        schedule_id=schedules.filter(name=occurrence.schedule).first() if occurrence else None,
        tags=tuple(sorted(JobTag.objects.using(database).filter(job_id=job.pk).values_list("tag", flat=True))),
        stack=read_latest_stack(job.pk, database),
        abandoned=tuple(find_abandoned_handlers(open_caller_gateway(database), [job.pk] if may_run_on else [])),
    )
    detail = _without_secrets(detail)
    return replace(detail, wait_causes=_read_wait_causes(detail, database)) if detail.is_live else detail


def find_job_secrets(job: Any) -> Secrets:
    return find_secrets_in(getattr(find_payload(job), "arguments", None), find_sensitive(job.job_type.name))


def redact_row[T](row: T, secrets: Secrets) -> T:
    """Redact the free text of a job, an execution, a step or a log record in memory."""
    for name in _FREE_TEXT if secrets else ():
        if getattr(row, name, None):
            setattr(row, name, secrets.redact_json(getattr(row, name)))
    return row


def _without_secrets(detail: JobDetail) -> JobDetail:
    """Redact what can repeat a hidden argument: a result, a step, a key, or an error that an earlier release stored."""
    for step in detail.steps:
        if not step.name and isinstance(step.result, dict) and "envelope" in step.result:  # A Celery task's retry.
            stored = getattr(detail.payload_row, "arguments", None)
            message = hide_arguments({"task_id": "", **(stored if isinstance(stored, dict) else {}), **step.result})
            step.result = {name: message[name] for name in step.result}
    for row in (detail.job, *detail.steps):
        if getattr(row, "result", None):
            row.result = hide_credentials(row.result)
    if not (secrets := find_job_secrets(detail.job)):
        return detail
    for row in (detail.job, detail.payload_row, detail.last_failure, detail.stack, *detail.executions, *detail.steps):
        redact_row(row, secrets)
    waits = [
        replace(each, usage=each.usage._replace(key=secrets.redact(each.usage.key))) for each in detail.limit_waits
    ]
    return replace(detail, progress=secrets.redact_json(detail.progress), limit_waits=tuple(waits))


def _read_wait_causes(detail: JobDetail, database: str) -> tuple[WaitCause, ...]:
    if detail.awaits_recovery:
        return (WaitCause.LEASE_EXPIRED,)
    job = detail.job
    # A pending job is only parked when a worker finds it.
    blockers = _read_blockers(job, database) if detail.state is JobState.PENDING else detail.blockers
    found = {
        WaitCause.ENCRYPTION_KEY: detail.missing_key is not None,
        WaitCause.DEPLOY: detail.argument_mismatch is not None,
        WaitCause.CONNECTION: detail.connection_error is not None,
        WaitCause.BREAKER: any(each.model == "breaker" for each in blockers),
        WaitCause.QUARANTINE: any(each.model != "breaker" for each in blockers),
        WaitCause.LIMIT: any(each.is_full for each in detail.limit_waits),
    }
    known = [cause for cause, applies in found.items() if applies]
    facts = LiveJob(
        job.state, job.queue.name, job.job_type.name, job.job_type_id, getattr(detail.payload_row, "version", None),
        job.attempt, job.suspicion, job.available_at, job.lease_expires_at, job.read_at, job.expires_at,
        job.parked_reason, job.queue.is_paused,
    )  # fmt: skip
    is_running = detail.state is JobState.RUNNING
    workers = [] if is_running else list_live_workers(open_caller_gateway(database), [job.job_type_id])
    return tuple(find_wait_causes(facts, known, workers))


def find_payload(job: Any) -> Any:
    """Return the row that has a job's arguments, or ``None`` if it is gone."""
    return getattr(job, "payload", None) if isinstance(job, Job) else job


def find_job(job_id: int, database: str) -> Any:
    """Return a live or archived job. The live table is read twice, because a job can be redriven in between."""
    for model in (Job, ArchivedJob, Job):
        rows = model._default_manager.using(database).filter(pk=job_id).annotate(read_at=Clock())
        if (job := with_job_names(rows).first()) is not None:
            return job
    raise JobNotFound(
        f"Job {job_id} does not exist in database {database!r}. It was never committed or has been deleted by "
        "retention."
    )


def _read_steps(job_id: int, database: str, max_bytes: float) -> tuple[Any, ...]:
    cursor_first = Case(When(name="", then=0), default=1)
    rows = JobStep.objects.using(database).filter(job_id=job_id).order_by(cursor_first, "-finished_at", "name")
    steps = list(rows.defer("result").annotate(size=EstimatedSize("result"))[: SHOWN_ROWS + 1])
    names = []
    for step in steps:
        if max_bytes > 0 or step.size <= SMALL_BYTES:
            names.append(step.name)
            max_bytes -= step.size
    results = dict(rows.filter(name__in=names).values_list("name", "result")) if names else {}
    for step in steps:
        step.result, step.is_loaded = results.get(step.name), step.name in names
    has_cursor = bool(steps) and not steps[0].name
    return tuple(sorted(steps[: SHOWN_ROWS + has_cursor], key=lambda step: (step.finished_at, step.name)))


def _read_blockers(job: Any, database: str) -> tuple[Blocker, ...]:
    blockers = [
        Blocker("breaker", each.pk, each.name)
        for each in Breaker.objects.using(database).exclude(state=BreakerState.CLOSED).order_by("name")
        if job.job_type_id in each.job_type_ids or each.queue_id == job.queue_id
    ]
    if job.job_type.quarantined_at is not None:
        blockers.append(Blocker("jobtype", job.job_type_id, job.job_type.name))
    if job.parked_reason == ParkedReason.QUARANTINE and job.parked_on not in (None, -job.job_type_id):
        blockers.append(Blocker("errorgroup", -job.parked_on, write_fingerprint(-job.parked_on)))
    return tuple(blockers)
