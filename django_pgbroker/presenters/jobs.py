"""The page of a live job, an archived job or a dead letter."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal, NamedTuple

from django.utils.translation import gettext as _

from django_pgbroker.conf import MAX_TIMEOUT_SECONDS
from django_pgbroker.domain.formatting import full_class_name
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.payload import FILE_KEY
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.states import JobState, Outcome, ParkedReason
from django_pgbroker.domain.typed.serialization import split_types
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.operations.queries.job_detail import SHOWN_ROWS, JobDetail
from django_pgbroker.presenters.dependencies import dependency_sections, describe_unmet
from django_pgbroker.presenters.job_logs import describe_stack
from django_pgbroker.presenters.limits import wait_sections
from django_pgbroker.presenters.text import describe_attempts, format_amount, pretty_json, tag_search
from django_pgbroker.presenters.values import (
    Badge,
    Bar,
    Field,
    Label,
    Link,
    ListLink,
    Section,
    Styled,
    Table,
    error_excerpt,
    job_badge,
    job_link,
    joined,
    name,
    named_link,
    optional,
    unless_quoted,
    without_repeats,
)
from django_pgbroker.presenters.wait_causes import explain_wait, needs_operator
from django_pgbroker.store.progress import FAILED

_SHORT_ARGUMENT = 60


@dataclass(frozen=True)
class JobSection(Section):
    """A section with its own layout in the admin. Sections with ``half`` or ``traceback`` can share a row."""

    layout: Literal["summary", "half", "traceback", "timeline", "log", "wait", "call", "folded"] = "half"


class TaskView(NamedTuple):
    """The parts of a Celery task's page that replace the attempts, the arguments, the cursor and the retry policy."""

    retries: Field
    call: Section
    raw_message: Section


def job_sections(
    detail: JobDetail, history: Sequence[Section], *, has_traceback: bool = True, task: TaskView | None = None
) -> list[Section]:
    """Return the page. The admin and the command each draw their own sections about attempts, the ``history``."""
    job = detail.job
    traceback = detail.current_failure.traceback if detail.current_failure and has_traceback else None
    return [
        _summary(detail, task),
        *_abandoned(detail),
        _wait_causes(detail),
        *_stack(detail),
        *([task.call] if task else _arguments(detail)),
        *traceback_sections(detail.current_failure),
        *(wait_sections(job, detail.limit_waits) if detail.is_live else [*_result(job), *_outcome(job, traceback)]),
        *_progress(detail),
        *history,
        *(() if task else _steps(detail)),
        *dependency_sections(detail.dependencies, job.tenant.name),
        *_occurrence(detail),
        *(() if task else _retries(detail)),
        *(_live_times(detail) if detail.is_live else _finished_times(job)),
        Section(_("Details"), _detail_fields(detail)),
        Section(
            _("Headers"),
            text=pretty_json(headers) if (headers := getattr(detail.payload_row, "headers", None)) else None,
        ),
        *([task.raw_message] if task else ()),
    ]


def state_badge(detail: JobDetail) -> Badge:
    return job_badge(detail.job)


def error_group_link(fingerprint: int | None) -> Link | None:
    return Link("errorgroup", fingerprint, write_fingerprint(fingerprint)) if fingerprint and fingerprint > 0 else None


def run_time(execution: Any) -> timedelta | None:
    """Return the handler's duration, or that of the claim if the handler's is unknown."""
    if execution.run_microseconds is not None:
        return timedelta(microseconds=execution.run_microseconds)
    return execution.finished_at - execution.leased_at if execution.leased_at else None


def _summary(detail: JobDetail, task: TaskView | None) -> Section:
    job, group_id = detail.job, detail.job.run_group_id
    tags = [ListLink("job", {"q": tag_search(tag)}, tag, tag) for tag in detail.tags]
    fields = [
        (_("State"), state_badge(detail)),
        (_("Job type"), name(job.job_type.name)),
        (_("Queue"), named_link("queue", job.queue)),
        task.retries if task else (_("Attempts"), describe_attempts(job)),
        *(_waiting_fields(detail) if detail.is_live else ()),
        *optional(
            (_("Run group"), group_id and (named_link("rungroup", job.run_group) or f"#{group_id}")),
            (_("Forwarded as"), _forwarded_job(job)),
            (_("Tags"), joined(", ", tags)),
        ),
    ]
    return JobSection(_("Job"), fields, remark=detail.state_help, layout="summary")


def _abandoned(detail: JobDetail) -> list[Section]:
    remark = _(
        "The handler didn't stop after a cancellation or timeout, and may still be writing. To end it, stop the worker."
    )
    return [
        JobSection(
            _("Attempt %(number)s is still running") % {"number": each.attempt},
            [(_("Worker"), Link("worker", each.worker_id, each.worker))],
            remark=remark,
            tone="amber",
            layout="wait",
        )
        for each in detail.abandoned
    ]


def _wait_causes(detail: JobDetail) -> Section:
    fields: list[Field] = []
    for _cause, message, step in explain_wait(detail):
        fields += optional((_("Cause"), message), (_("Command"), step and Styled("code", step)))
    return JobSection(_("Why it is waiting"), fields, tone="amber" if needs_operator(detail) else "", layout="wait")


def _forwarded_job(job: Any) -> Link | None:
    match forwarding_target(job.job_type.name) and getattr(job, "result", None):
        case {"job": int(job_id), "database": str(alias)}:
            return Link("job", job_id, _("job %(id)s in database %(database)s") % {"id": job_id, "database": alias})
    return None


def _detail_fields(detail: JobDetail) -> list[Field]:
    job = detail.job
    return [
        (_("Priority"), job.priority),
        (_("Worker crashes"), job.deaths),
        (_("Interruptions"), job.interruptions),
        (_("Timeout"), _describe_timeout(job.timeout_seconds)),
        (_("Tenant"), named_link("tenant", job.tenant)),
        (_("Created by"), getattr(detail.payload_row, "created_by", None)),
        (_("Correlation ID"), getattr(detail.payload_row, "correlation_id", None)),
        *optional((_("Name in run group"), job.title), (_("Key"), job.key)),
    ]


def _waiting_fields(detail: JobDetail) -> list[Field]:
    job = detail.job
    unmet = describe_unmet(job.unmet, detail.dependencies)
    return optional(
        (_("Parked reason"), None if job.parked_reason is None else _parked_reason(job.parked_reason)),
        (_("Waiting for"), joined(", ", [unmet, *_parked_by(detail)])),
        (_("Waiting for an encryption key"), detail.missing_key),
        (_("Waiting for a deploy"), detail.argument_mismatch),
        (_("Cancellation requested"), job.cancel_requested_at),
        (_("Requested by"), joined(": ", [job.cancel_requested_by, job.cancel_reason])),
    )


def _parked_reason(code: int) -> Label | str:
    return Label(ParkedReason(code).label) if code in ParkedReason else _("unknown reason %(code)s") % {"code": code}


def _parked_by(detail: JobDetail) -> list[Link]:
    job = detail.job
    if job.parked_reason == ParkedReason.BREAKER:
        breakers = [each for each in detail.blockers if each.model == "breaker"]
        return [Link("breaker", each.pk, _("circuit breaker %(name)s") % {"name": each.name}) for each in breakers]
    if job.parked_reason != ParkedReason.QUARANTINE or job.parked_on is None:
        return []
    if job.parked_on == -job.job_type_id:
        return [Link("jobtype", job.job_type_id, _("job type %(name)s") % {"name": job.job_type.name})]
    return [Link("errorgroup", -job.parked_on, _("error group %(name)s") % {"name": write_fingerprint(-job.parked_on)})]


def _outcome(job: Any, traceback: str | None) -> list[Section]:
    if not (job.error_class or job.error_message or job.reason):
        return []
    causes = optional(
        (_("Root cause"), job_link(job.culprit_id)), (_("Error group"), error_group_link(job.fingerprint))
    )
    fields = [(_("Error"), name(full_class_name(job.error_class))), (_("Reason"), job.reason), *causes]
    return [JobSection(_("Outcome"), fields, text=unless_quoted(job.error_message, traceback))]


def _progress(detail: JobDetail) -> list[Section]:
    if (stored := detail.progress) is None:
        return []
    total = stored.get("total")
    progress = Progress(float(stored["done"]), None if total is None else float(total))
    done = format_amount(progress.done)
    if progress.total is not None:
        done = _("%(count)s of %(total)s") % {"count": done, "total": format_amount(progress.total)}
    fields = [
        *optional((_("Progress"), None if progress.percent is None else Bar(progress.percent))),
        (_("Done"), done),
        (_("Stage"), stored.get("stage")),
        *optional((_("Updated"), detail.progress_at)),
    ]
    return [JobSection(_("Progress"), fields)]


def _steps(detail: JobDetail) -> list[Section]:
    def result(step: Any) -> Styled | None:
        if not step.is_loaded:
            return Styled("note", _("(too large to show)"))
        return None if step.result is None else Styled("json", json.dumps(step.result, ensure_ascii=False))

    def name(step: Any) -> str:
        is_failure = step.name.startswith(FAILED)
        return str(_("%(step)s (failed)") % {"step": step.name.removeprefix(FAILED)} if is_failure else step.name)

    rows = [(name(step), step.finished_at, result(step)) for step in reversed(detail.steps) if step.name]
    table = Table((_("Step"), _("Finished"), _("Result")), rows, "step,finished,result", full_width=True)
    remark = _("Showing the latest %(count)s.") % {"count": SHOWN_ROWS} if len(rows) == SHOWN_ROWS else ""
    if not all(step.is_loaded for step in detail.steps):
        hint = _("Run “manage.py pgbroker_jobs show %(id)s” to see all results.") % {"id": detail.job.pk}
        remark = f"{remark} {hint}".lstrip()
    cursors = [[(_("Value"), result(step)), (_("Saved"), step.finished_at)] for step in detail.steps if not step.name]
    return [
        Section(_("Completed steps"), table=table, remark=remark),
        *(Section(_("Cursor"), each) for each in cursors),
    ]


def _occurrence(detail: JobDetail) -> list[Section]:
    if (occurrence := detail.occurrence) is None:
        return []
    schedule = occurrence.schedule
    fields = [
        (_("Schedule"), Link("schedule", detail.schedule_id, schedule) if detail.schedule_id else schedule),
        (_("Due"), occurrence.scheduled_for),
        (_("Cause"), Label(occurrence.cause)),
        *optional((_("Missed occurrences"), occurrence.missed and str(occurrence.missed))),
    ]
    return [Section(_("Occurrence"), fields)]


def _live_times(detail: JobDetail) -> list[Section]:
    job = detail.job
    times = [
        (_("Created"), job.created_at),
        (_("Due"), job.available_at),
        (_("Expires"), job.expires_at),
        (_("Deadline"), job.deadline_at),
    ]
    lease = [
        (_("Worker"), named_link("worker", job.worker)),
        (_("Fencing token"), str(job.lease_token)),
        (_("Claimed"), job.leased_at),
        (_("Lease expires"), job.lease_expires_at),
        *(() if detail.awaits_recovery else [(_("Lease age"), job.leased_at and job.read_at - job.leased_at)]),
    ]
    return [Section(_("Timing"), times), Section(_("Lease"), () if job.lease_token is None else lease)]


def _finished_times(job: Any) -> list[Section]:
    times = [
        (_("Created"), job.created_at),
        (_("Last due"), job.available_at),
        (_("Finished"), job.finished_at),
        (_("Total time"), job.finished_at - job.created_at),
    ]
    return [Section(_("Timing"), times)]


def _retries(detail: JobDetail) -> list[Section]:
    if detail.retries is None or not (detail.is_live or detail.state is JobState.DEAD):
        return []
    delays = detail.retries.next_waits if detail.retries.waits else None
    return [Section(_("Retries"), optional((_("Policy"), detail.retries.policy), (_("Next delays"), delays)))]


def execution_link(execution: Any) -> Link:
    text = _("attempt %(number)s") % {"number": execution.attempt}
    return Link("execution", f"{execution.job_id}-{execution.lease_token}", text, str(execution.attempt))


def describe_attempt_errors(detail: JobDetail, executions: Sequence[Any]) -> list[Any]:
    """Return the error or reason of each attempt, without repeating the error of the page's traceback."""
    failure = detail.current_failure
    shown = failure and error_excerpt(failure.error_class, failure.error_message)
    errors = without_repeats((error_excerpt(each.error_class, each.error_message) for each in executions), shown)
    return [error or each.reason for error, each in zip(errors, executions, strict=True)]


def executions_section(detail: JobDetail) -> Section:
    rows = [
        (
            execution_link(each),
            Badge(Outcome(each.outcome).label),
            each.leased_at,
            each.finished_at,
            run_time(each),
            named_link("worker", each.worker),
            error,
        )
        for each, error in zip(detail.executions, describe_attempt_errors(detail, detail.executions), strict=True)
    ]
    headings = (_("Attempt"), _("Outcome"), _("Started"), _("Finished"), _("Duration"), _("Worker"), _("Error"))
    table = Table(headings, rows, "attempt,outcome,started,finished,duration,worker,error")
    remark = "" if rows else _("No attempt has finished yet.")
    if len(rows) == SHOWN_ROWS:
        remark = _("Showing the latest %(count)s. Search Executions for the job ID to see all.") % {"count": SHOWN_ROWS}
    return Section(_("Executions"), table=table, remark=remark)


def _stack(detail: JobDetail) -> list[Section]:
    if (stack := detail.stack) is None:
        return []
    title = _("Stack of attempt %(number)s") % {"number": stack.attempt}
    fields = [(_("Taken"), stack.logged_at)]
    return [Section(title, fields, text=stack.message, remark=describe_stack(stack), permission="view_execution")]


def traceback_sections(failure: Any) -> list[Section]:
    if failure is None:
        return []
    title = _("Traceback of attempt %(number)s") % {"number": failure.attempt}
    # A literal message is also in the line of code that raised it.
    is_repeated = (failure.traceback or "").count(failure.error_message or "") > 1
    error = error_excerpt(failure.error_class, None if is_repeated else failure.error_message)
    return [JobSection(title, text=failure.traceback, remark=error, permission="view_execution", layout="traceback")]


def _arguments(detail: JobDetail) -> list[Section]:
    if (payload_row := detail.payload_row) is None:
        return []
    arguments, remark = split_types(detail.arguments)[0], ""
    if isinstance(arguments, dict):
        # A long value must not push the IDs out of view.
        arguments = dict(sorted(arguments.items(), key=lambda item: len(str(item[1])) > _SHORT_ARGUMENT))
        if FILE_KEY in arguments:
            remark = _("Only short arguments are shown. All of them are in PAYLOAD_STORAGE, in the file %(name)s.")
            remark %= {"name": arguments.pop(FILE_KEY)}
    title = _("Arguments (payload version %(version)s)") % {"version": payload_row.version}
    return [JobSection(title, text=pretty_json(arguments), remark=remark)]


def _result(job: Any) -> list[Section]:
    return [] if job.result is None else [JobSection(_("Result"), text=pretty_json(split_types(job.result)[0]))]


def _describe_timeout(seconds: int | None) -> str | None:
    """A task without a time limit is stored with the longest timeout."""
    return _("%(seconds)s s") % {"seconds": seconds} if seconds and seconds < MAX_TIMEOUT_SECONDS else None
