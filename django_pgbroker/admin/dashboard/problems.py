"""The problems at the top of the dashboard, most urgent first."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from datetime import timedelta
from typing import NamedTuple

from django.db.models import OuterRef, Subquery
from django.utils.translation import gettext as _

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.display import duration_between, shorten, shorten_error
from django_pgbroker.admin.queue_cells import find_other_database
from django_pgbroker.conf import current_database
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.domain.schedules.status import ScheduleStatus
from django_pgbroker.models import Breaker, ErrorGroup, ErrorGroupMember, Job, JobType, Queue, Schedule
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.queries.activity import ERROR_BUDGET, Latency
from django_pgbroker.operations.queries.overview import list_unknown_types
from django_pgbroker.operations.queries.queue_status import SAMPLE_LIFETIME, QueueStatus
from django_pgbroker.operations.schedules.overview import status_condition
from django_pgbroker.tenancy import is_limited

#: The maximum number of problems of one kind. A link leads to the rest.
SHOWN = 5

#: An error is new for this long after it first occurs.
NEW_FOR = timedelta(hours=24)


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
        (Queue, _paused_queues(viewer, queues)),
        (Queue, _slow_queues(viewer, queues, latencies)),
        (Breaker, _open_breakers(viewer)),
        (JobType, _quarantined_types(viewer)),
        (ErrorGroup, _new_errors(viewer)),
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


def _new_errors(viewer: Viewer) -> Iterator[Problem]:
    since = Clock() - NEW_FOR
    # Only last_seen_at has an index.
    rows = viewer.rows(ErrorGroup).filter(last_seen_at__gt=since, first_seen_at__gt=since, muted_at=None)
    members = ErrorGroupMember.objects.filter(fingerprint=OuterRef("pk")).order_by("-seen_count")
    columns = rows.order_by("-first_seen_at", "pk").values_list(
        "pk", "error_class", "message", Subquery(members.values("job_type__name")[:1]), "first_seen_at", Clock()
    )
    for pk, error_class, message, job_type, first_seen_at, now in columns[: SHOWN + 1]:
        age = _("first seen %(duration)s ago") % {"duration": duration_between(first_seen_at, now)}
        subject = viewer.link(shorten_error(error_class, message, 70), ErrorGroup, pk)
        yield Problem(_("New error"), "failed", subject, _join(job_type, age))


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
