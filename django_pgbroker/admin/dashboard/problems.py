"""The problems at the top of the dashboard, most urgent first."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from datetime import timedelta
from typing import Any, NamedTuple

from django.db.models import OuterRef, Q, QuerySet, Subquery, Value
from django.db.models.lookups import IsNull
from django.utils.html import format_html_join
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.display import duration_between, shorten, shorten_error
from django_pgbroker.admin.queue_cells import find_other_database
from django_pgbroker.conf import current_database
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.domain.schedules.status import ScheduleStatus
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.models import (
    ArchivedJob,
    Breaker,
    DeadLetter,
    ErrorGroup,
    ErrorGroupMember,
    Job,
    JobType,
    Queue,
    Schedule,
)
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.index_scan import has_id
from django_pgbroker.models.managers import Left
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.queries.activity import ERROR_BUDGET, Latency
from django_pgbroker.operations.queries.job_list import MAX_OVERDUE, list_overdue_ids
from django_pgbroker.operations.queries.overview import list_unknown_types
from django_pgbroker.operations.queries.queue_status import SAMPLE_LIFETIME, Depth, QueueStatus
from django_pgbroker.operations.schedules.overview import status_condition
from django_pgbroker.presenters.text import format_count
from django_pgbroker.tenancy import is_limited

#: The maximum number of problems of one kind. A link leads to the rest.
SHOWN = 5

#: An error is new for this long after it first occurs.
NEW_FOR = timedelta(hours=24)

#: The number of most recent errors that are checked for retrying jobs.
_RECENT_ERRORS = 100

#: Above this number, an error's dead letters are not counted, and its stored count is shown.
_COUNTED_DEAD_LETTERS = 1_000

_ERROR_COLUMNS = (
    "pk", "error_class", "start", "job_type", "first_seen_at", "last_seen_at", "read_at", "seen_count", "dead_count",
    "has_dead",
)  # fmt: skip


class Problem(NamedTuple):
    """``tone`` is the label of a badge colour. ``subject`` is a link."""

    kind: str
    tone: str
    subject: str
    detail: str = ""
    command: str = ""


def find_problems(viewer: Viewer, queues: Sequence[QueueStatus], latencies: Mapping[str, Latency]) -> list[Problem]:
    problems = []
    for model, finder in (
        (Queue, _queues_without_worker(viewer, queues)),
        (JobType, _unknown_types(viewer)),
        (Job, _overdue_jobs(viewer)),
        (Queue, _paused_queues(viewer, queues)),
        (Queue, _slow_queues(viewer, queues, latencies)),
        (Breaker, _open_breakers(viewer)),
        (JobType, _quarantined_types(viewer)),
        (ErrorGroup, _errors(viewer)),
        (Schedule, _late_schedules(viewer)),
    ):
        found = list(finder)
        problems += found[:SHOWN]
        if len(found) > SHOWN:
            problems.append(Problem(found[SHOWN].kind, found[SHOWN].tone, viewer.link(_("Show more"), model)))
    return problems


def _queues_without_worker(viewer: Viewer, queues: Sequence[QueueStatus]) -> Iterator[Problem]:
    # An empty queue may no longer be in use, so it is a problem only if no queue has a worker.
    is_all_stopped = not any(status.workers for status in queues)
    for status in sorted(queues, key=lambda each: not each.has_jobs):
        queue = status.queue
        option = f" --database {current_database()}" if (is_moved := find_other_database(queue)) else ""
        if not status.workers and (status.has_jobs or (is_all_stopped and not is_moved)):
            yield Problem(
                _("No worker"),
                "failed",
                viewer.link(queue.name, Queue, queue.pk),
                _("Its jobs wait until you start one:"),
                f"manage.py pgbroker_worker --queues {shlex.quote(queue.name)}{option}",
            )


def _unknown_types(viewer: Viewer) -> Iterator[Problem]:
    # Workers park these jobs within seconds, and parked jobs are found by index, so a small batch is enough.
    # Limited staff would read past all other tenants' pending jobs to fill it.
    for each in list_unknown_types(Job.objects.all().db, 10, only_parked=is_limited()) if viewer.can_view(Job) else ():
        subject = viewer.link(each.name, Job, q=f"type:{each.name}")
        yield Problem(
            _("Unknown type"), "failed", subject, _("Its jobs are waiting, but no running worker accepts them.")
        )


def _overdue_jobs(viewer: Viewer) -> Iterator[Problem]:
    rows = viewer.rows(Job)
    ids = list_overdue_ids(rows.db) if viewer.can_view(Job) else []
    if ids and (count := rows.filter(has_id(ids)).count()):
        text = ngettext("%(count)s job", "%(count)s jobs", count) % {"count": Depth(count, len(ids) < MAX_OVERDUE)}
        subject = viewer.link(text, Job, state=JobState.RUNNING.value, overdue=1)
        yield Problem(_("Overdue"), "failed", subject, _("Still running long after the timeout."))


def _paused_queues(viewer: Viewer, queues: Sequence[QueueStatus]) -> Iterator[Problem]:
    for queue in (status.queue for status in queues if status.queue.is_paused):
        age = _("paused for %(duration)s") % {"duration": duration_between(queue.paused_at, queue.read_at)}
        detail = _join(age, queue.paused_by, queue.pause_reason)
        yield Problem(_("Paused queue"), "paused", viewer.link(queue.name, Queue, queue.pk), detail)


def _slow_queues(viewer: Viewer, queues: Sequence[QueueStatus], latencies: Mapping[str, Latency]) -> Iterator[Problem]:
    for status in queues:
        queue, oldest = status.queue, status.oldest_pending_at
        if (latency := latencies.get(queue.name)) is None or queue.is_paused:
            continue
        if latency.burn_rate_1h > 1:
            detail = _("%(share)s of attempts in the last hour waited longer than %(duration)s.")
        elif oldest and (queue.read_at - SAMPLE_LIFETIME - oldest).total_seconds() > latency.objective_seconds:
            detail = _("A pending job has waited longer than %(duration)s.")
        else:
            continue
        share, duration = latency.burn_rate_1h * ERROR_BUDGET, describe_seconds(latency.objective_seconds)
        subject = viewer.link(queue.name, Queue, queue.pk)
        yield Problem(_("Slow queue"), "paused", subject, detail % {"share": f"{share:.1%}", "duration": duration})


def _open_breakers(viewer: Viewer) -> Iterator[Problem]:
    rows = viewer.rows(Breaker).filter(state__gt=BreakerState.CLOSED).order_by("name")
    columns = rows.values_list("pk", "name", "state", "change_reason", "changed_at", Clock())
    for pk, name, state, reason, changed_at, now in columns[: SHOWN + 1]:
        label = BreakerState(state).label
        age = _("%(state)s for %(duration)s") % {
            "state": state_label(label),
            "duration": duration_between(changed_at, now),
        }
        yield Problem(_("Open breaker"), "open", viewer.link(name, Breaker, pk), _join(age, reason))


def _quarantined_types(viewer: Viewer) -> Iterator[Problem]:
    rows = viewer.rows(JobType).filter(quarantined_at__isnull=False).order_by("name")
    for pk, name, reason in rows.values_list("pk", "name", "quarantine_reason")[: SHOWN + 1]:
        yield Problem(_("Quarantined"), "quarantined", viewer.link(name, JobType, pk), _join(reason))


def _errors(viewer: Viewer) -> Iterator[Problem]:
    for group in _find_open_errors(viewer):
        parts: list[str] = [shorten(group.job_type or "")]
        if group.has_dead:
            count = _count_dead_letters(group)
            text = ngettext("%(count)s dead letter", "%(count)s dead letters", count) % {"count": format_count(count)}
            parts.append(viewer.link(text, DeadLetter, fingerprint=write_fingerprint(group.pk)))
        else:
            parts.append(_("retrying"))
        failures = ngettext("%(count)s failure", "%(count)s failures", group.seen_count)
        parts.append(failures % {"count": format_count(group.seen_count)})
        if is_new := group.read_at - group.first_seen_at < NEW_FOR:
            age, seen_at = _("first seen %(duration)s ago"), group.first_seen_at
        else:
            age, seen_at = _("last seen %(duration)s ago"), group.last_seen_at
        parts.append(age % {"duration": duration_between(seen_at, group.read_at)})
        yield Problem(
            _("New error") if is_new else _("Error"),
            "failed" if group.has_dead else "paused",
            viewer.link(shorten_error(group.error_class, group.start, 70), ErrorGroup, group.pk),
            format_html_join(" · ", "{}", [(part,) for part in parts if part]),
        )


def _find_open_errors(viewer: Viewer) -> list[Any]:
    """Return the unmuted errors that have dead letters, and the new errors whose latest job is still retrying.

    This looks at the jobs themselves, because a group's counts lag behind a redrive, and need a running worker.
    """
    members = ErrorGroupMember.objects.filter(fingerprint=OuterRef("pk")).order_by("-seen_count")
    rows = viewer.rows(ErrorGroup).filter(muted_at=None).order_by("-last_seen_at", "-pk")
    rows = rows.annotate(
        read_at=Clock(), start=Left("message", 200), job_type=Subquery(members.values("job_type__name")[:1])
    )
    if is_limited():  # These users see only the groups in which they have dead letters.
        groups = list(rows.annotate(has_dead=Value(True)).values_list(*_ERROR_COLUMNS, named=True)[: SHOWN + 1])
    else:
        # Without statistics, the planner would expect few rows and sort them all. ">=" and the inner limit prevent
        # that. The outer limit keeps the estimated cost below that of JIT compilation.
        dead = ArchivedJob.objects.filter(state__gte=JobState.DEAD).with_fingerprint(OuterRef("pk"))
        dead = dead.order_by("-fingerprint", "-pk")
        walked = "(%(subquery)s LIMIT (SELECT %(limit)s)) AS walked"
        template = f"(SELECT count(*) FROM (SELECT FROM {walked} LIMIT %(limit)s) AS dead)"  # noqa: S608
        count = Subquery(dead.values("pk"), template=template, limit=_COUNTED_DEAD_LETTERS)
        # A redrive keeps the job's ID and resets its attempts. A claim counts one.
        retrying = Job.objects.filter(Q(attempt__gt=1) | Q(attempt=1) & ~Q(state=JobState.RUNNING))
        rows = rows.annotate(
            has_dead=_has_row(dead),
            counted_dead=count,
            is_retrying=_has_row(retrying.filter(pk=OuterRef("last_job_id"))),
        )
        with_dead = rows.filter(dead_count__gt=0, has_dead=True)
        groups = list(with_dead.values_list(*_ERROR_COLUMNS, "counted_dead", named=True)[: SHOWN + 1])
        recent = rows.filter(last_seen_at__gt=Clock() - NEW_FOR).exclude(pk__in=[each.pk for each in groups])
        groups += [
            each
            for each in recent.values_list(*_ERROR_COLUMNS, "is_retrying", named=True)[:_RECENT_ERRORS]
            if each.has_dead or (each.is_retrying and each.read_at - each.first_seen_at < NEW_FOR)
        ]
        groups.sort(key=lambda each: each.last_seen_at, reverse=True)
    # Errors that keep occurring would otherwise swap places with every refresh.
    return sorted(groups[:SHOWN], key=lambda each: (each.first_seen_at, each.pk), reverse=True) + groups[SHOWN:][:1]


def _has_row(rows: QuerySet[Any, Any]) -> IsNull:
    """PostgreSQL could run ``EXISTS`` over the whole table."""
    return IsNull(Subquery(rows.values("pk")[:1]), False)


def _count_dead_letters(group: Any) -> int:
    """Prefer the counted number to the stored one. Limited staff have none, as they would read other tenants' rows."""
    counted: int = getattr(group, "counted_dead", 0)
    return counted if 0 < counted < _COUNTED_DEAD_LETTERS else max(int(group.dead_count), counted, 1)


def _late_schedules(viewer: Viewer) -> Iterator[Problem]:
    rows = viewer.rows(Schedule).filter(
        status_condition(ScheduleStatus.LATE) | status_condition(ScheduleStatus.FAILING)
    )
    columns = rows.order_by("next_run_at", "pk").values_list("pk", "name", "failures", "next_run_at", Clock())
    for pk, name, failures, next_run_at, now in columns[: SHOWN + 1]:
        subject = viewer.link(name, Schedule, pk)
        if failures:
            yield Problem(_("Failing schedule"), "failed", subject, _("Its last run could not be enqueued."))
        else:
            detail = _("due %(duration)s ago") % {"duration": duration_between(next_run_at, now)}
            yield Problem(_("Late schedule"), "paused", subject, detail)


def _join(*parts: str | None) -> str:
    return " · ".join(shorten(part) for part in parts if part)
