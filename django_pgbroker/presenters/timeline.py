"""A job's timeline: its enqueue, its attempts, operators' actions and its end."""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from django.utils.translation import gettext as _

from django_pgbroker.domain.actions import actions_on
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.operations.queries.job_detail import JobDetail
from django_pgbroker.presenters.jobs import describe_attempt_errors, execution_link, run_time, state_badge
from django_pgbroker.presenters.text import source_label
from django_pgbroker.presenters.values import Badge, Link, Section, Table, named_link, unless_quoted

#: An action is audited just after the job that it ends is archived, but belongs before that end.
_AUDIT_DELAY = timedelta(seconds=1)


class Event(NamedTuple):
    """The values are those of ``presenters.values``. ``tone`` is the label of a state or an outcome."""

    title: Any
    at: datetime | None
    badge: Badge | None = None
    tone: str = ""
    duration: timedelta | None = None
    worker: Link | None = None
    actor: str | None = None
    note: Any = None
    traceback: str | None = None


def list_events(detail: JobDetail, executions: Sequence[Any], audit_entries: Sequence[Any]) -> list[Event]:
    """Return the events, newest first. Pass only the executions and audit entries that the reader may see."""
    job = detail.job
    timed = [
        *_attempts(detail, executions),
        *((each.occurred_at, _action(each, getattr(job, "reason", None))) for each in audit_entries),
    ]
    upcoming = []
    if not detail.is_live:
        ending = Event(_("Finished"), job.finished_at, state_badge(detail), detail.state.label)
        timed.append((job.finished_at + _AUDIT_DELAY, ending))
    elif detail.state is JobState.RUNNING:
        title, worker = _("attempt %(number)s") % {"number": job.attempt}, named_link("worker", job.worker)
        timed.append((job.leased_at, Event(title, job.leased_at, state_badge(detail), "current", worker=worker)))
    else:
        due = job.available_at if detail.state is JobState.SCHEDULED else None
        upcoming = [Event(_("Next attempt"), due, state_badge(detail), "current")]
    enqueued = Event(_("Enqueued"), job.created_at, actor=getattr(detail.payload_row, "created_by", None))
    return [*upcoming, *(event for _at, event in sorted(timed, key=lambda each: each[0], reverse=True)), enqueued]


def timeline_section(events: Sequence[Event]) -> Section:
    """Return the timeline as a table, for a terminal."""
    rows = [
        (
            each.at,
            each.title._replace(plain="") if isinstance(each.title, Link) else each.title,
            each.badge,
            each.actor,
            each.note,
        )
        for each in events
    ]
    table = Table((_("Time"), _("Event"), _("State"), _("Actor"), _("Note")), rows, "time,event,state,actor,note")
    return Section(_("Timeline"), table=table)


def _attempts(detail: JobDetail, executions: Sequence[Any]) -> Iterator[tuple[datetime, Event]]:
    """Yield each attempt and its time. A traceback that is higher on the page is left out."""
    shown = {detail.current_failure and detail.current_failure.traceback}
    for each, note in zip(executions, describe_attempt_errors(detail, executions), strict=True):
        yield (
            each.leased_at or each.finished_at,
            _attempt(each, note, None if each.traceback in shown else each.traceback),
        )
        shown.add(each.traceback)


def _attempt(execution: Any, note: Any, traceback: str | None) -> Event:
    outcome = Outcome(execution.outcome).label
    return Event(
        execution_link(execution),
        execution.leased_at,
        Badge(outcome),
        outcome,
        run_time(execution),
        named_link("worker", execution.worker),
        note=note,
        traceback=traceback,
    )


def _action(entry: Any, job_reason: str | None) -> Event:
    label = next((_(each.label) for each in actions_on("job") if each.name == entry.action), entry.action)
    actor = f"{entry.actor} ({source_label(entry.source)})"
    note = unless_quoted(entry.reason, job_reason)
    return Event(Link("auditentry", entry.pk, label), entry.occurred_at, actor=actor, note=note)
