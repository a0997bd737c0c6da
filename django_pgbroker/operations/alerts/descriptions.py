"""Describe alerts: what happened, where to look and what to do. Error texts are read now, after any erasure."""

import shlex
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.alerts.rules import (
    CONDITIONS,
    INTERRUPTIONS_REMEDY,
    LONG_TASK_REMEDY,
    Alert,
    AlertKind,
    Incident,
)
from django_pgbroker.domain.formatting import counted, describe_bytes, describe_seconds, short_class_name
from django_pgbroker.domain.text import abridge
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.operations.queries.activity import ERROR_BUDGET
from django_pgbroker.operations.queries.history_size import Cause, Forecast
from django_pgbroker.operations.stalls.descriptions import describe_stall
from django_pgbroker.operations.stalls.detection import Stall
from django_pgbroker.store import problems
from django_pgbroker.store.gateway import Gateway

#: The number of alerts of one kind that a message describes, and the number of names in a list.
_SHOWN = 5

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
            if shown == _SHOWN:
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


def _describe_no_workers(_gateway: Gateway, alert: Alert) -> Section:
    seconds = alert.details["seconds"]
    last_seen = (
        "No worker has run recently." if seconds is None else f"The last one stopped {describe_seconds(seconds)} ago."
    )
    return Section(
        "No workers are running",
        [last_seen],
        Page("worker"),
        [("Check the logs of your worker service, or start a worker", "pgbroker_worker")],
    )


def _describe_unserved_queue(_gateway: Gateway, alert: Alert) -> Section:
    queue = problems.UnservedQueue(**alert.details)
    jobs = _count(queue.jobs, problems.MAX_DUE_JOBS, "job")
    return Section(
        f"No worker serves the queue {queue.name}",
        [
            f"Waiting: {jobs}, for up to {describe_seconds(queue.wait_seconds)}",
            f"Job types: {_list(queue.job_types)}",
        ],
        Page("queue", queue.id),
        [("Start a worker for this queue", f"pgbroker_worker --queues {shlex.quote(queue.name)}")],
    )


def _describe_unknown_type(_gateway: Gateway, alert: Alert) -> Section:
    name, queue = alert.details["job_type"], alert.details.get("queue")
    return Section(
        f"No worker runs the job type {name}" + (f" in the queue {queue}" if queue else ""),
        [
            f"Waiting: at least {counted(alert.details['jobs'], 'job')}",
            "Deploy workers that define this job type and don't exclude it with --types or --exclude-types. If you "
            "renamed it, add the old name to `aliases` in @job.",
        ],
        Page("job"),
        [("List the jobs", f"pgbroker_jobs list --type {shlex.quote(name)}")],
    )


def _describe_stalled_jobs(gateway: Gateway, alert: Alert) -> Section:
    text = describe_stall(gateway, stall := Stall(**alert.details))
    return Section(f"No worker starts {text.subject}", text.facts, Page("job", stall.id), [("Next", text.command)])


def _describe_dead_letters(gateway: Gateway, alert: Alert) -> Section | None:
    details = alert.details
    if "fingerprint" not in details:
        return _describe_dead_letters_without_error(gateway, alert)
    group = problems.describe_error_group(gateway, details["fingerprint"], datetime.fromisoformat(details["since"]))
    if group is None:
        return None
    cause = _name_error(group.error_class, group.job_types)
    facts = [f"Dead letters with this error: {group.jobs:,} so far. Any more will be reported in an hourly digest."]
    if not group.jobs:
        title = f"{_count(details['jobs'], problems.MAX_DEAD_LETTERS, 'dead letter')}: {cause}"
        facts = ["They were redriven or discarded before the alert was sent."]
    elif details["is_digest"]:
        title = f"{_count(details['jobs'], problems.MAX_DEAD_LETTERS, 'more dead letter')}: {cause}"
    else:
        title = f"{counted(group.jobs, 'dead letter')}: {cause}" + (" is back" if details["is_return"] else "")
    if group.jobs:
        facts += [f"Job types: {_list(group.job_types)}", f"Queues: {_list(group.queues)}"]
    traceback = None
    if group.first_job_id and (failure := problems.describe_dead_letter(gateway, group.first_job_id)):
        facts += _describe_failure(group.first_job_id, failure)
        traceback = failure.traceback
    fingerprint = write_fingerprint(details["fingerprint"])
    steps = [
        ("Show the error", f"pgbroker_errors show {fingerprint}"),
        ("After you have fixed the cause, run the jobs again", f"pgbroker_errors redrive {fingerprint}"),
        ("To stop these alerts", f"pgbroker_errors mute {fingerprint}"),
    ]
    return Section(title, facts, Page("errorgroup", details["fingerprint"]), steps, traceback)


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
        f"Job types: {_list(found.job_types)}",
        f"Queues: {_list(found.queues)}",
        _quote_error(found.error_class, found.message),
    ]
    fingerprint = write_fingerprint(details["error"])
    steps = [
        ("Show the error", f"pgbroker_errors show {fingerprint}"),
        ("To stop these alerts", f"pgbroker_errors mute {fingerprint}"),
    ]
    title = f"Jobs keep failing: {_name_error(found.error_class, found.job_types)}"
    return Section(title, facts, Page("errorgroup", details["error"]), steps, found.traceback)


def _name_error(error_class: str, job_types: Sequence[str]) -> str:
    return short_class_name(error_class) + (f" in {_list(job_types, 2)}" if job_types else "")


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
        title, page = _name_error(found.error_class, found.job_types), Page("errorgroup", alert.fingerprint)
        facts.append("No job keeps failing with this error, and none of the reported dead letters is left.")
    elif alert.kind in _DESCRIBERS and (section := _DESCRIBERS[alert.kind](gateway, alert)):
        title, page = section.title, section.page
    else:
        return None
    return Section(f"Resolved: {title}", facts, page, ())


def _describe_interrupted_jobs(_gateway: Gateway, alert: Alert) -> Section:
    job_id, times = alert.details["id"], alert.details["times"]
    return Section(
        f"Worker shutdowns keep interrupting {alert.subject}",
        [f"Job {job_id} was interrupted and requeued {times:,} times.", INTERRUPTIONS_REMEDY],
        Page("job", job_id),
        [("Show its attempts", f"pgbroker_jobs show {job_id}")],
    )


def _describe_long_task(_gateway: Gateway, alert: Alert) -> Section:
    job_id = alert.details["id"]
    return Section(
        f"{alert.subject} has run for over an hour",
        [f"Job {job_id} has no time limit, so nothing will stop it.", LONG_TASK_REMEDY],
        Page("job", job_id),
        [("Show it", f"pgbroker_jobs show {job_id}")],
    )


def _describe_open_breaker(_gateway: Gateway, alert: Alert) -> Section:
    return Section(
        f"The circuit breaker {alert.subject} opened",
        [
            f"Opened at {_format_time(alert.occurred_at)}: {alert.details['reason']}",
            "Its jobs wait while it is open. It closes when its probe jobs succeed.",
        ],
        Page("breaker", alert.details["id"]),
        [
            ("Show its state", f"pgbroker_breakers show {shlex.quote(alert.subject)}"),
            ("Find the error", "pgbroker_errors list --since 1h"),
        ],
    )


def _describe_missed_schedule(gateway: Gateway, alert: Alert) -> Section | None:
    schedule_id, runs, due_at = int(alert.subject), alert.details["runs"], _format_time(alert.occurred_at)
    if (schedule := problems.describe_schedule(gateway, schedule_id)) is None:
        return None
    name, failure = schedule
    steps = [("Show the schedule", f"pgbroker_schedules show '#{schedule_id}'")]
    if runs:
        title = f"The schedule {name} missed {counted(runs, 'run')}"
        facts = [f"The first was due at {due_at}. The schedule's misfire policy has been applied."]
        steps.append(("To run it now", f"pgbroker_schedules run-now '#{schedule_id}'"))
    else:
        title, facts = f"The schedule {name} is overdue", [f"Its run of {due_at} was not enqueued."]
        steps.append(("Check that a worker or pgbroker_scheduler is running", "pgbroker_doctor"))
    if failure:
        facts.append(f"Error: {abridge(failure, _MAX_ERROR_LENGTH)}")
    return Section(title, facts, Page("schedule", schedule_id), steps)


def _describe_slow_queue(_gateway: Gateway, alert: Alert) -> Section:
    details = alert.details
    return Section(
        f"The queue {alert.subject} misses its latency objective of {describe_seconds(details['objective'])}",
        [
            f"Attempts that waited longer in the last hour: {details['burn_rate'] * ERROR_BUDGET:.1%}",
            f"Longest wait of a pending job: {describe_seconds(details['wait_seconds'])}",
        ],
        Page("queue", details["id"]),
        [
            ("Show the backlog and the workers", "pgbroker_status"),
            ("If the workers are busy, add one", f"pgbroker_worker --queues {shlex.quote(alert.subject)}"),
        ],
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


def _count(count: int, bound: int, noun: str) -> str:
    return f"{bound:,}+ {noun}s" if count >= bound else counted(count, noun)


def _list(names: Iterable[str], limit: int = _SHOWN) -> str:
    listed = list(names)
    return ", ".join(listed[:limit]) + (f" and {len(listed) - limit:,} more" if len(listed) > limit else "")


def _format_time(time: datetime | None) -> str:
    return "an unknown time" if time is None else f"{time.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
