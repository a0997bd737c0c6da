"""Describe alerts: what happened, where to look and what to do. Error texts are read now, after any erasure."""

import shlex
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from django.utils.text import capfirst

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.alerts.rules import CONDITIONS, Alert, AlertKind, Incident
from django_pgbroker.domain.formatting import counted, describe_seconds
from django_pgbroker.domain.text import abridge
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.operations.problems import descriptions
from django_pgbroker.operations.problems.descriptions import SHOWN, Problem, format_capped, list_some, name_error
from django_pgbroker.operations.queries.history_size import Cause, Forecast
from django_pgbroker.operations.sizes import describe_bytes
from django_pgbroker.operations.stalls.descriptions import describe_stall
from django_pgbroker.operations.stalls.detection import Stall
from django_pgbroker.store import problems
from django_pgbroker.store.gateway import Gateway

_MAX_ERROR_LENGTH = 500


class Page(NamedTuple):
    """An admin page: an object, or without ``pk`` the list of a model."""

    model: str
    pk: int | None = None


class Section(NamedTuple):
    """The description of one alert. Each field can contain text from users, which the channels escape.

    Attributes:
        steps: Pairs of an instruction and the arguments of ``manage.py``.
    """

    title: str
    facts: Sequence[str]
    page: Page
    steps: Sequence[tuple[str, str]]
    traceback: str | None = None


class Report(NamedTuple):
    """The content of one message. ``omitted`` counts the alerts that have no section."""

    database: str
    sections: Sequence[Section]
    omitted: int = 0


def describe_alerts(gateway: Gateway, alerts: Sequence[Alert]) -> Report:
    """Describe the largest alerts of each kind. Those about muted or deleted subjects are skipped."""
    sections, omitted = [], 0
    for kind in AlertKind:
        shown = 0
        for alert in sorted(
            (each for each in alerts if each.kind == kind), key=lambda each: -each.details.get("jobs", 0)
        ):
            if shown == SHOWN:
                omitted += 1
            elif section := _DESCRIBERS[kind](gateway, alert):
                shown += 1
                if kind in CONDITIONS and alert.occurred_at is None:
                    section = section._replace(facts=[*section.facts, "This was resolved before the alert was sent."])
                sections.append(section)
    return Report(gateway.alias, sections, omitted)


def describe_test() -> Report:
    section = Section("Test alert", ["Alerts about your jobs will arrive here."], Page("deadletter"), ())
    return Report(get_settings().database, [section])


def _to_section(problem: Problem, *facts: str, step: str, more_steps: Sequence[tuple[str, str]] = ()) -> Section:
    """``step`` is the instruction for the problem's command."""
    page = Page(str(problem.sentence.model._meta.model_name), problem.sentence.pk)
    lines = [f"{capfirst(each).removesuffix('.')}." for each in problem.details] + [*facts, problem.remedy]
    return Section(problem.sentence.text, list(filter(None, lines)), page, [(step, problem.command), *more_steps])


def _describe_no_workers(_gateway: Gateway, alert: Alert) -> Section:
    seconds = alert.details["seconds"]
    return _to_section(
        descriptions.describe_no_workers(),
        "No worker has run recently." if seconds is None else f"The last one stopped {describe_seconds(seconds)} ago.",
        step="Check the logs of your worker service, or start a worker",
    )


def _describe_unserved_queue(_gateway: Gateway, alert: Alert) -> Section:
    queue = problems.UnservedQueue(**alert.details)
    problem = descriptions.describe_waiting_queue(queue)
    return _to_section(problem, f"Job types: {list_some(queue.job_types)}", step="Start a worker for this queue")


def _describe_unknown_type(_gateway: Gateway, alert: Alert) -> Section:
    details = alert.details
    problem = descriptions.describe_unknown_type(details["job_type"], details["jobs"], details.get("queue"))
    return _to_section(problem, step="List the jobs")


def _describe_stalled_jobs(gateway: Gateway, alert: Alert) -> Section:
    return _to_section(describe_stall(gateway, Stall(**alert.details)), step="Next")


def _describe_dead_letters(gateway: Gateway, alert: Alert) -> Section | None:
    details = alert.details
    if "fingerprint" not in details:
        return _describe_dead_letters_without_error(gateway, alert)
    group = problems.describe_error_group(gateway, details["fingerprint"], datetime.fromisoformat(details["since"]))
    if group is None:
        return None
    problem = descriptions.describe_error(
        details["fingerprint"], group.error_class, group.job_types, group.jobs or details["jobs"]
    )
    title = problem.sentence.text
    facts = [f"Dead letters with this error: {group.jobs:,} so far. Any more will be reported in an hourly digest."]
    if not group.jobs:
        facts = ["They were redriven or discarded before the alert was sent."]
    elif details["is_digest"]:
        more = format_capped(details["jobs"], problems.MAX_DEAD_LETTERS)
        noun = "dead letter" if details["jobs"] == 1 else "dead letters"
        title = f"{more} more {noun}: {name_error(group.error_class, group.job_types)}"
    elif details["is_return"]:
        title += " is back"
    if group.jobs:
        facts += [f"Job types: {list_some(group.job_types)}", f"Queues: {list_some(group.queues)}"]
    traceback = None
    if group.first_job_id and (failure := problems.describe_dead_letter(gateway, group.first_job_id)):
        facts += _describe_failure(group.first_job_id, failure)
        traceback = failure.traceback
    fingerprint = write_fingerprint(details["fingerprint"])
    steps = [
        ("After you have fixed the cause, run the jobs again", f"pgbroker_errors redrive {fingerprint}"),
        ("To stop these alerts", f"pgbroker_errors mute {fingerprint}"),
    ]
    section = _to_section(problem, *facts, step="Show the error", more_steps=steps)
    return section._replace(title=title, traceback=traceback)


def _describe_dead_letters_without_error(gateway: Gateway, alert: Alert) -> Section:
    name, job_id = alert.details["job_type"], alert.details["id"]
    failure = problems.describe_dead_letter(gateway, job_id)
    return Section(
        f"{counted(alert.details['jobs'], 'dead letter')} without an exception in {name}",
        _describe_failure(job_id, failure) if failure else [],
        Page("deadletter"),
        [("After you have fixed the cause, run the jobs again", f"pgbroker_redrive --type {shlex.quote(name)}")],
    )


def _describe_failure(job_id: int, failure: problems.Failure) -> list[str]:
    facts = [f"Job {job_id} failed at {_format_time(failure.finished_at)}"]
    if failure.error_class or failure.message:
        facts.append(_quote_error(failure.error_class, failure.message))
    if failure.reason:
        facts.append(f"Reason: {abridge(failure.reason, _MAX_ERROR_LENGTH)}")
    return facts


def _describe_failing_jobs(gateway: Gateway, alert: Alert) -> Section | None:
    details = alert.details
    if (found := problems.describe_retries(gateway, details["error"], details["id"])) is None:
        return None
    attempts = f" It has used {found.attempt} of {found.max_attempts} attempts." if found.attempt else ""
    facts = [
        f"At least {counted(details['jobs'], 'job is', 'jobs are')} being retried with this error.",
        f"Job {details['id']} first failed at {_format_time(datetime.fromisoformat(details['since']))}.{attempts}",
        f"Job types: {list_some(found.job_types)}",
        f"Queues: {list_some(found.queues)}",
        _quote_error(found.error_class, found.message),
    ]
    problem = descriptions.describe_error(details["error"], found.error_class, found.job_types)
    mute = ("To stop these alerts", f"pgbroker_errors mute {write_fingerprint(details['error'])}")
    return _to_section(problem, *facts, step="Show the error", more_steps=[mute])._replace(traceback=found.traceback)


def _quote_error(error_class: str | None, message: str | None) -> str:
    error = ": ".join(filter(None, (error_class, message))).removeprefix("builtins.")
    return f"Error: {abridge(error, _MAX_ERROR_LENGTH)}"


def _describe_resolved(gateway: Gateway, stored: Alert) -> Section | None:
    """Repeat the alert's title, so that the two messages are easy to match. Skip a problem that is back."""
    incident = Incident.from_alert(stored)
    alert = incident.alert
    if incident.is_open:
        return None
    facts = [f"Reported at {_format_time(incident.alerted_at)}. Not seen since {_format_time(incident.gone_at)}."]
    if alert.fingerprint:
        if (found := problems.describe_retries(gateway, alert.fingerprint, 0)) is None:
            return None
        title, page = name_error(found.error_class, found.job_types), Page("errorgroup", alert.fingerprint)
        facts.append("No job keeps failing with this error, and none of the reported dead letters is left.")
    elif alert.kind in _DESCRIBERS and (section := _DESCRIBERS[alert.kind](gateway, alert)):
        title, page = section.title, section.page
    else:
        return None
    return Section(f"Resolved: {title}", facts, page, ())


def _describe_interrupted_jobs(_gateway: Gateway, alert: Alert) -> Section:
    problem = descriptions.describe_interrupted_job(alert.subject, alert.details["id"], alert.details["times"])
    return _to_section(problem, step="Show its attempts")


def _describe_long_task(_gateway: Gateway, alert: Alert) -> Section:
    return _to_section(descriptions.describe_long_task(alert.subject, alert.details["id"]), step="Show it")


def _describe_open_breaker(_gateway: Gateway, alert: Alert) -> Section:
    return _to_section(
        descriptions.describe_open_breaker(alert.subject, alert.details["id"]),
        f"Opened at {_format_time(alert.occurred_at)}: {alert.details['reason']}",
        "Its jobs wait while it is open. It closes when its probe jobs succeed.",
        step="Show its state",
        more_steps=[("Find the error", "pgbroker_errors list --since 1h")],
    )


def _describe_missed_schedule(gateway: Gateway, alert: Alert) -> Section | None:
    schedule_id, runs, due_at = int(alert.subject), alert.details["runs"], _format_time(alert.occurred_at)
    if (schedule := problems.describe_schedule(gateway, schedule_id)) is None:
        return None
    name, failure = schedule
    problem = descriptions.describe_late_schedule(name, schedule_id)
    if runs:
        title = f"The schedule {name} missed {counted(runs, 'run')}"
        fact = f"The first was due at {due_at}. The schedule's misfire policy has been applied."
        step = ("To run it now", f"pgbroker_schedules run-now '#{schedule_id}'")
    else:
        title, fact = problem.sentence.text, f"Its run of {due_at} was not enqueued."
        step = ("Check that a worker or pgbroker_scheduler is running", "pgbroker_doctor")
    error = f"Error: {abridge(failure, _MAX_ERROR_LENGTH)}" if failure else ""
    return _to_section(problem, fact, error, step="Show the schedule", more_steps=[step])._replace(title=title)


def _describe_slow_queue(_gateway: Gateway, alert: Alert) -> Section:
    values = (alert.details[name] for name in ("id", "objective", "burn_rate", "wait_seconds"))
    return _to_section(
        descriptions.describe_slow_queue(alert.subject, *values),
        step="If the workers are busy, add one",
        more_steps=[("Show the backlog and the workers", "pgbroker_status")],
    )


def _describe_large_history(_gateway: Gateway, alert: Alert) -> Section:
    forecast = Forecast(**alert.details | {"causes": [Cause(*each) for each in alert.details["causes"]]})
    return Section(
        f"Job history will grow to about {describe_bytes(forecast.bytes)}",
        [
            forecast.describe(),
            "If your database has the space, you needn't do anything. This alert isn't repeated.",
            *(cause.describe() for cause in forecast.causes),
        ],
        Page("archivedjob"),
        [("Show the current forecast", "pgbroker_doctor")],
    )


_DESCRIBERS: dict[str, Callable[[Gateway, Alert], Section | None]] = {
    AlertKind.NO_WORKERS: _describe_no_workers,
    AlertKind.UNSERVED_QUEUE: _describe_unserved_queue,
    AlertKind.UNKNOWN_TYPE: _describe_unknown_type,
    AlertKind.STALLED_JOBS: _describe_stalled_jobs,
    AlertKind.DEAD_LETTERS: _describe_dead_letters,
    AlertKind.FAILING_JOBS: _describe_failing_jobs,
    AlertKind.INTERRUPTED_JOBS: _describe_interrupted_jobs,
    AlertKind.LONG_TASK: _describe_long_task,
    AlertKind.OPEN_BREAKER: _describe_open_breaker,
    AlertKind.MISSED_SCHEDULE: _describe_missed_schedule,
    AlertKind.SLOW_QUEUE: _describe_slow_queue,
    AlertKind.LARGE_HISTORY: _describe_large_history,
    AlertKind.RESOLVED: _describe_resolved,
}


def _format_time(time: datetime | None) -> str:
    return "an unknown time" if time is None else f"{time.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
