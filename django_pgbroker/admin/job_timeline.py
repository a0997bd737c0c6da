"""The timeline of a job's attempts, newest first."""

from typing import Any

from django.template.loader import render_to_string
from django.utils.translation import gettext as _

from django_pgbroker.admin.rendering import HtmlRenderer
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.operations.job_detail import JobDetail
from django_pgbroker.presenters.jobs import execution_link, run_time, state_badge
from django_pgbroker.presenters.values import Badge, error_excerpt, named_link


def draw_timeline(detail: JobDetail, renderer: HtmlRenderer) -> str:
    events = [
        *_current(detail),
        *map(_attempt, detail.executions),
        {"title": _("Enqueued"), "at": detail.job.created_at},
    ]
    rendered = [{key: renderer.value(value) for key, value in event.items() if value} for event in events]
    return render_to_string("django_pgbroker/admin/job_timeline.html", {"events": rendered})


def _current(detail: JobDetail) -> list[dict[str, Any]]:
    """Return the attempt that is running or comes next, which has no execution yet."""
    if not detail.is_live:
        return []
    job = detail.job
    event: dict[str, Any] = {"title": _("Next attempt"), "badge": state_badge(detail), "tone": "current"}
    if detail.state is JobState.RUNNING:
        title = _("attempt %(number)s") % {"number": job.attempt}
        event |= {"title": title, "at": job.leased_at, "worker": named_link("worker", job.worker)}
    elif detail.state is JobState.SCHEDULED:
        event["at"] = job.available_at
    return [event]


def _attempt(execution: Any) -> dict[str, Any]:
    outcome = Outcome(execution.outcome).label
    return {
        "title": execution_link(execution),
        "badge": Badge(outcome),
        "tone": outcome,
        "at": execution.leased_at,
        "duration": run_time(execution),
        "worker": named_link("worker", execution.worker),
        "error": error_excerpt(execution.error_class, execution.error_message) or execution.reason,
        "traceback": execution.traceback,
    }
