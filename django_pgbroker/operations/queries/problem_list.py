"""The list of problems that the dashboard, ``pgbroker_status`` and the doctor show, most urgent first."""

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from typing import Any, NamedTuple

from django.db.models import Model, QuerySet
from django.utils.formats import number_format
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.formatting import describe_seconds, short_class_name
from django_pgbroker.domain.schedules.status import ScheduleStatus
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.models import Breaker, DeadLetter, ErrorGroup, Job, JobType, Queue, Schedule, Worker
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.index_scan import has_id
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.queries.activity import ERROR_BUDGET, Latency, read_latencies
from django_pgbroker.operations.queries.job_list import MAX_OVERDUE, list_overdue_ids
from django_pgbroker.operations.queries.long_tasks import list_long_tasks
from django_pgbroker.operations.queries.open_errors import OpenError, list_open_errors
from django_pgbroker.operations.queries.overview import list_unknown_types, list_workers
from django_pgbroker.operations.queries.queue_status import (
    SAMPLE_LIFETIME,
    Depth,
    QueueStatus,
    read_queue_statuses,
    with_status,
)
from django_pgbroker.operations.schedules.overview import status_condition
from django_pgbroker.operations.stalls.descriptions import describe_stall
from django_pgbroker.operations.stalls.detection import list_stalls
from django_pgbroker.tenancy import is_limited

#: The maximum number of problems of one kind. One more entry leads to the rest.
SHOWN = 5

#: The jobs of each queue that are searched for unknown types. Workers park those within seconds, and parked jobs are
#: found by index, so a few are enough for a page that refreshes.
_SCANNED = 10

#: Returns the rows of a model that the reader may see.
type Rows = Callable[[type[Model]], QuerySet[Any, Any]]


class ProblemKind(StrEnum):
    """The values are part of the JSON output."""

    NO_WORKER = "no_worker"
    UNKNOWN_TYPE = "unknown_type"
    STALLED_JOBS = "stalled_jobs"
    OVERDUE_JOBS = "overdue_jobs"
    LONG_TASK = "long_task"
    PAUSED_QUEUE = "paused_queue"
    SLOW_QUEUE = "slow_queue"
    OPEN_BREAKER = "open_breaker"
    QUARANTINED_TYPE = "quarantined_type"
    DEAD_LETTERS = "dead_letters"
    FAILING_JOBS = "failing_jobs"
    LATE_SCHEDULE = "late_schedule"


class Link(NamedTuple):
    """Text that refers to an object, or without ``pk`` to a filtered list."""

    text: str
    model: type[Model]
    pk: object = None
    filters: Mapping[str, object] = {}

    def __str__(self) -> str:
        return self.text


class Problem(NamedTuple):
    """``tone`` is the label of a badge colour. ``command`` has the arguments of ``manage.py`` for the next step."""

    kind: ProblemKind
    label: str
    tone: str
    subject: Link
    details: Sequence[str | Link | None]
    command: str

    def describe(self) -> str:
        details = ", ".join(str(each) for each in self.details if each)
        return f"{self.label}: {self.subject}" + (f" ({details})" if details else "")

    def as_json(self) -> dict[str, str]:
        return {"kind": self.kind, "summary": self.describe(), "command": self.command}


def read_problems(database: str, scanned: int = _SCANNED) -> list[Problem]:
    """Return all the problems of a database, for a command."""
    queues = list(with_status(Queue.objects.using(database)).order_by("name"))
    statuses = read_queue_statuses(queues, list_workers(database))
    return list_problems(
        lambda model: model._default_manager.using(database), statuses, read_latencies(database), scanned
    )


def list_problems(
    rows: Rows, queues: Sequence[QueueStatus], latencies: Mapping[str, Latency], scanned: int = _SCANNED
) -> list[Problem]:
    errors = list_open_errors(rows(ErrorGroup), SHOWN + 1)
    problems = []
    for model, command, finder in (
        (Queue, "pgbroker_queues list", _queues_without_worker(queues)),
        (JobType, "pgbroker_types list", _unknown_types(rows(Job), scanned)),
        (Job, "pgbroker_doctor", _stalled_jobs(rows(Job), queues)),
        (Job, "pgbroker_jobs list", _overdue_jobs(rows(Job))),
        (Job, "pgbroker_jobs list --state running", _long_tasks(rows(Job), queues)),
        (Queue, "pgbroker_queues list", _paused_queues(queues)),
        (Queue, "pgbroker_queues list", _slow_queues(queues, latencies)),
        (Breaker, "pgbroker_breakers list", _open_breakers(rows(Breaker))),
        (JobType, "pgbroker_types list", _quarantined_types(rows(JobType))),
        (ErrorGroup, "pgbroker_errors list --dead", (_describe_error(each) for each in errors if each.dead_letters)),
        (ErrorGroup, "pgbroker_errors list", (_describe_error(each) for each in errors if not each.dead_letters)),
        (Schedule, "pgbroker_schedules list", _late_schedules(rows(Schedule))),
    ):
        found = list(finder)
        problems += found[:SHOWN]
        if len(found) > SHOWN:
            problems.append(found[SHOWN]._replace(subject=Link(_("Show more"), model), details=(), command=command))
    option = f" --database {shlex.quote(rows(Queue).db)}" if get_settings().has_several_databases else ""
    return [each._replace(command=each.command + option) for each in problems]


def _queues_without_worker(queues: Sequence[QueueStatus]) -> Iterator[Problem]:
    """An empty queue may no longer be in use, or have a misspelled name, so it is no problem."""
    kind, label = ProblemKind.NO_WORKER, _("No worker")
    unserved = [status.queue for status in queues if status.has_jobs and not status.workers]
    for queue in unserved:
        command = f"pgbroker_worker --queues {shlex.quote(queue.name)}"
        yield Problem(kind, label, "failed", _link_queue(queue), [_("its jobs wait until you start one")], command)
    is_used = any(
        get_settings().database_of(each.queue.name, each.queue._state.db) == each.queue._state.db for each in queues
    )
    if is_used and not unserved and not any(status.workers for status in queues):
        yield Problem(kind, label, "failed", Link(_("No workers are running"), Worker), (), "pgbroker_worker")


def _unknown_types(jobs: QuerySet[Any, Any], scanned: int) -> Iterator[Problem]:
    # Limited staff would read past all other tenants' pending jobs.
    for each in () if jobs.query.is_empty() else list_unknown_types(jobs.db, scanned, only_parked=is_limited()):
        yield Problem(
            ProblemKind.UNKNOWN_TYPE,
            _("Unknown type"),
            "failed",
            Link(each.name, Job, filters={"q": f"type:{each.name}"}),
            [_("its jobs are waiting, but no running worker accepts them")],
            f"pgbroker_jobs list --type {shlex.quote(each.name)}",
        )


def _stalled_jobs(jobs: QuerySet[Any, Any], queues: Sequence[QueueStatus]) -> Iterator[Problem]:
    if jobs.query.is_empty() or is_limited():  # A stall counts the jobs of all tenants.
        return
    if not any(each.workers and each.has_jobs for each in queues):
        return
    gateway = open_caller_gateway(jobs.db)
    for each in list_stalls(gateway)[: SHOWN + 1]:
        if jobs.filter(pk=each.id).exists():
            text = describe_stall(gateway, each)
            subject, details = Link(text.subject, Job, each.id), [" ".join(text.facts)]
            yield Problem(ProblemKind.STALLED_JOBS, _("Stalled"), "failed", subject, details, text.command)


def _overdue_jobs(jobs: QuerySet[Any, Any]) -> Iterator[Problem]:
    ids = [] if jobs.query.is_empty() else list_overdue_ids(jobs.db)
    if ids and (count := jobs.filter(has_id(ids)).count()):
        text = ngettext("%(count)s job", "%(count)s jobs", count) % {"count": Depth(count, len(ids) < MAX_OVERDUE)}
        subject = Link(text, Job, filters={"state": JobState.RUNNING.value, "overdue": 1})
        details, command = [_("still running long after the timeout")], "pgbroker_jobs list --state running"
        yield Problem(ProblemKind.OVERDUE_JOBS, _("Overdue"), "failed", subject, details, command)


def _long_tasks(jobs: QuerySet[Any, Any], queues: Sequence[QueueStatus]) -> Iterator[Problem]:
    if jobs.query.is_empty() or not any(each.depths[JobState.RUNNING].jobs for each in queues):
        return
    if not (tasks := list_long_tasks(open_caller_gateway(jobs.db))):
        return
    visible = dict(jobs.filter(has_id([each.id for each in tasks])).values_list("pk", Clock()))
    for each in tasks:
        if now := visible.get(each.id):
            age = _("running for %(duration)s without a time limit") % {"duration": _between(each.started_at, now)}
            subject, command = Link(each.job_type, Job, each.id), f"pgbroker_jobs show {each.id}"
            yield Problem(ProblemKind.LONG_TASK, _("Long task"), "paused", subject, [age], command)


def _paused_queues(queues: Sequence[QueueStatus]) -> Iterator[Problem]:
    for queue in (status.queue for status in queues if status.queue.is_paused):
        age = _("paused for %(duration)s") % {"duration": _between(queue.paused_at, queue.read_at)}
        details, command = (
            [age, queue.paused_by, queue.pause_reason],
            f"pgbroker_queues resume {shlex.quote(queue.name)}",
        )
        yield Problem(ProblemKind.PAUSED_QUEUE, _("Paused queue"), "paused", _link_queue(queue), details, command)


def _slow_queues(queues: Sequence[QueueStatus], latencies: Mapping[str, Latency]) -> Iterator[Problem]:
    for status in queues:
        queue, oldest = status.queue, status.oldest_pending_at
        if (latency := latencies.get(queue.name)) is None or queue.is_paused:
            continue
        if latency.burn_rate_1h > 1:
            detail = _("%(share)s of attempts in the last hour waited longer than %(duration)s")
        elif oldest and (queue.read_at - SAMPLE_LIFETIME - oldest).total_seconds() > latency.objective_seconds:
            detail = _("a pending job has waited longer than %(duration)s")
        else:
            continue
        share, duration = latency.burn_rate_1h * ERROR_BUDGET, describe_seconds(latency.objective_seconds)
        details = [detail % {"share": f"{share:.1%}", "duration": duration}]
        command = f"pgbroker_worker --queues {shlex.quote(queue.name)}"
        yield Problem(ProblemKind.SLOW_QUEUE, _("Slow queue"), "paused", _link_queue(queue), details, command)


def _open_breakers(breakers: QuerySet[Any, Any]) -> Iterator[Problem]:
    rows = breakers.filter(state__gt=BreakerState.CLOSED).order_by("name")
    columns = rows.values_list("pk", "name", "state", "change_reason", "changed_at", Clock())
    for pk, name, state, reason, changed_at, now in columns[: SHOWN + 1]:
        label = state_label(BreakerState(state).label)
        age = _("%(state)s for %(duration)s") % {"state": label, "duration": _between(changed_at, now)}
        subject, command = Link(name, Breaker, pk), f"pgbroker_breakers show {shlex.quote(name)}"
        yield Problem(ProblemKind.OPEN_BREAKER, _("Open breaker"), "open", subject, [age, reason], command)


def _quarantined_types(job_types: QuerySet[Any, Any]) -> Iterator[Problem]:
    rows = job_types.filter(quarantined_at__isnull=False).order_by("name")
    for pk, name, reason in rows.values_list("pk", "name", "quarantine_reason")[: SHOWN + 1]:
        subject, command = Link(name, JobType, pk), f"pgbroker_types release {shlex.quote(name)}"
        yield Problem(ProblemKind.QUARANTINED_TYPE, _("Quarantined"), "quarantined", subject, [reason], command)


def _describe_error(error: OpenError) -> Problem:
    fingerprint = write_fingerprint(error.fingerprint)
    dead_letters = _fill_count(
        ngettext("%(count)s dead letter", "%(count)s dead letters", error.dead_letters), error.dead_letters
    )
    if error.is_new:
        age = _("first seen %(duration)s ago") % {"duration": _between(error.first_seen_at, error.read_at)}
    else:
        age = _("last seen %(duration)s ago") % {"duration": _between(error.last_seen_at, error.read_at)}
    message = " ".join((error.message_start or "").split())
    return Problem(
        ProblemKind.DEAD_LETTERS if error.dead_letters else ProblemKind.FAILING_JOBS,
        _("New error") if error.is_new else _("Error"),
        "failed" if error.dead_letters else "paused",
        Link(": ".join(filter(None, (short_class_name(error.error_class), message))), ErrorGroup, error.fingerprint),
        [
            error.job_type,
            Link(dead_letters, DeadLetter, filters={"fingerprint": fingerprint})
            if error.dead_letters
            else _("retrying"),
            _fill_count(ngettext("%(count)s failure", "%(count)s failures", error.failures), error.failures),
            age,
        ],
        f"pgbroker_errors show {fingerprint}",
    )


def _late_schedules(schedules: QuerySet[Any, Any]) -> Iterator[Problem]:
    rows = schedules.filter(status_condition(ScheduleStatus.LATE) | status_condition(ScheduleStatus.FAILING))
    columns = rows.order_by("next_run_at", "pk").values_list("pk", "name", "failures", "next_run_at", Clock())
    for pk, name, failures, next_run_at, now in columns[: SHOWN + 1]:
        if failures:
            label, tone, detail = _("Failing schedule"), "failed", _("its last run could not be enqueued")
        else:
            label, tone = _("Late schedule"), "paused"
            detail = _("due %(duration)s ago") % {"duration": _between(next_run_at, now)}
        command = f"pgbroker_schedules show '#{pk}'"
        yield Problem(ProblemKind.LATE_SCHEDULE, label, tone, Link(name, Schedule, pk), [detail], command)


def _link_queue(queue: Queue) -> Link:
    return Link(queue.name, Queue, queue.pk)


def _between(start: datetime, end: datetime) -> str:
    return describe_seconds((end - start).total_seconds())


def _fill_count(text: str, count: int) -> str:
    return text % {"count": number_format(count, force_grouping=True)}
